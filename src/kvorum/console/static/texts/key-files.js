// The texts about the files of Export and Import.

export const texts = {
  exportName: (revision) => `keys-${revision}.jsonl`,
  aboutFormat:
    "The file has a line for each key, as from kvorumctl export --text. You can edit its text, and Import reads it.",
  byHand: "A file written by hand looks like this. Every value needs quotes, even a number.",
  example: '{"text": {\n  "app/color": "blue",\n  "app/port": "8080"\n}}',
};
