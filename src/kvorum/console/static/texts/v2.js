import { counted, moment } from "./common.js";
import { texts as values } from "./values.js";

export const texts = {
  ...values,
  about: "The directories and keys of the v2 API. They are separate from the keys of v3.",
  path: "Path",
  open: "Open",
  root: "root",
  isOff: "The v2 API is off",
  missing: "Nothing is at this path",
  whyMissing: "The key may have expired or been deleted. It appears here when it is created.",

  // Users
  v2LogIn: "Log in to v2",
  v2LogOut: (user) => `Log out ${user} of v2`,
  whyV2LogIn: "The v2 API has its own login. If its authentication is not enabled, log in as the root user of v3.",
  deniedGuest: "Guests may not read this path.",
  deniedUser:
    "The password is wrong, or the user may not read this path. Type a permitted path, such as /app/.",

  // Directories and keys
  entries: "Entries",
  ttl: "TTL",
  noOwnTtl: "none of its own",
  expires: "Expires",
  expiresWith: (time, directory) => ["in ", time, ", with the directory ", directory],
  withDirectory: ", with the directory",
  directoriesAbove: "Directories above",
  aboveIsDenied: "may expire: the user cannot read them all",
  created: "Created index",
  modified: "Modified index",
  filter: "Filter by name",
  emptyDirectory: "This directory is empty",
  noMatch: "No name contains this text",
  hiddenNames: "Names that begin with _ are not listed. Type the path to open one.",
  tooLarge: "the directory is too large",
  isCut: "Only the first part of this directory was read. Type the path to open a later entry.",
  replaced:
    "The v2 API returns � for bytes that are not UTF-8. A copy or an edit has that character instead.",

  // Writes
  newDirectory: "New directory",
  hexValue: "Value in hexadecimal, because a text field cannot keep it",
  ttlInput: "TTL in seconds",
  never: "no expiry",
  editTtl: "Edit TTL",
  ttlTitle: "Change the TTL of this directory?",
  takesEntries: " Everything in it is then deleted.",
  expiresAbove: (path, time) =>
    `It is in ${path}, which expires at ${moment(Date.parse(time))} with all entries.`,
  outdatedEdit: "This has changed since the editor was opened. The fields below do not show that.",
  goneMeanwhile: "This has expired or been deleted since the editor was opened.",
  directoryIsGone: "The directory has expired or been deleted since the editor was opened.",
  needsDirectory: "Nothing was saved, because that would bring the directory back without a TTL. Create it first.",
  sameExpiry: (time) => `It keeps its expiry, at ${moment(Date.parse(time))}.`,
  isSaved: "The value is saved.",
  createTitle: "Create this directory?",
  expiry: (ttl) =>
    ttl ? `It will expire ${counted(ttl, "second")} after the write.` : "It will have no TTL.",
  exists: "This name exists already. Choose another one.",
  changedMeanwhile:
    "The key has changed meanwhile. Review again to compare your edit with its present state.",
  deleteKey: "Delete this key?",
  deleteDirectory: "Delete this directory?",
  noHistory: "The v2 API cannot restore it.",
  recursive: "Also delete everything in it, including hidden and newly added keys",
};
