// Checks and indents the text of the editor.

import { call, failure } from "../lib/api.js";
import { texts } from "../texts/values.js";
import { indentJson, isJson, jsonProblem } from "./json.js";
import { looksLikeYaml } from "./yaml.js";

/** Return "json", "yaml" or "text". Invalid JSON counts if it begins like an object. */
export function languageOf(text) {
  return /^\s*\{\s*"/.test(text) || isJson(text) ? "json" : looksLikeYaml(text) ? "yaml" : "text";
}

/**
 * Return a `verdict` in words on JSON or YAML, and the `problem` with its `line` and `column` if there is one.
 * With `indent`, a valid text is also returned as `indented`.
 */
export async function check(text, language, indent = false) {
  const name = texts.forms[language];
  try {
    const answer = language === "json" ? checkJson(text, indent) : await call("check_yaml", { text, indent });
    const { problem, unchecked, indented } = answer;
    if (problem) return { problem, verdict: texts.invalid(name, problem) };
    if (unchecked) return { verdict: texts.unchecked[unchecked] };
    return { indented, verdict: indent && indented === null ? texts.notIndented : texts.valid(name) };
  } catch (error) {
    return { verdict: texts.checkFailed(failure(error).message) };
  }
}

function checkJson(text, indent) {
  const problem = jsonProblem(text);
  if (problem) return { problem: { ...problem, message: texts.expected[problem.expected] } };
  return { indented: indent ? indentJson(text) + (text.endsWith("\n") ? "\n" : "") : null };
}
