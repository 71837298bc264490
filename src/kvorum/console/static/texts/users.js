// The texts of the page of users.

import { counted, texts as common } from "./common.js";

export const texts = {
  ...common,

  heading: "Users and roles",
  about: "A user has roles. A role may read or write ranges of keys.",
  enabled: "Authentication is on",
  disabled: "Authentication is off",
  whileDisabled: "Each client may do everything now.",
  howToEnable:
    "To apply the permissions, add a user named root, grant it the role root, and run: kvorumctl auth enable",
  lockedOut:
    "Do not turn authentication on yet. It would lock out the connected clients with these certificates:",
  lockReasons: {
    no_user: "no user has this name. Add one without a password, and grant it a role.",
    no_roles: "the user has no roles. Grant it one.",
    not_used: "its member lacks --client-cert-auth, so the client needs a user and a password.",
  },
  unchecked: (count) => `${counted(count, "more certificate")} were not checked.`,
  unknownCertificates: (members) =>
    `The certificates of the clients of ${members} are not known. Each needs a user with its common name, and a role.`,
  allMembers: "all members",
  needPasswords: "Clients without a certificate then need a password.",
  onlyOwn: "You see only your own roles. The role root may see and change all users.",
  reload: "Reload",
  role: "Role",
  keys: "Keys",
  parts: { users: "Users", roles: "Roles", ranges: "Ranges" },
  filters: { users: "Filter users", roles: "Filter roles", ranges: "Filter ranges" },
  userMatrix: "Roles of each user",
  rangeMatrix: "Permissions of each role",
  noUsers: "No users to show.",
  noRanges: "No permissions to show. The role root needs none.",
  otherRoles: (count) => `+ ${counted(count, "role")}`,
  hasRole: (user, role, has) => `${user} ${has ? "has" : "lacks"} the role ${role}`,
  hasAccess: (role, range, access) => `${role}, ${range}: ${access}`,
  access: "Access",
  accesses: { read: "read", write: "write", readwrite: "read, write", none: "no permission" },
  kinds: { prefix: "Prefix", key: "One key", range: "Range", from: "From a key on", all: "All keys" },
  /** The words before the start of a range, and before its end. */
  rangeWords: { prefix: "prefix ", key: "key ", range: "from ", from: "from ", all: "all keys" },
  before: " to before ",
  end: "First key after the range",

  checkTitle: "What may this user do with this key?",
  check: "Check",
  may: { read: "May read and watch", write: "May put and delete" },
  mayNot: { read: "May not read or watch", write: "May not put or delete" },
  byRole: (role) => `by the role ${role}: `,
  noReason: "No role of the user permits it.",

  add: "Add",
  addUser: "Add a user",
  addUserEffect: "The new user has no roles, so it may not read or write any key.",
  noPassword: "No password: a client certificate names this user",
  newPassword: "New password",
  repeatPassword: "Repeat the password",
  passwordsDiffer: "The two passwords differ.",
  passwordTitle: (user) => `Change the password of ${user}`,
  passwordEffect:
    "The clients of this user must log in with the new password. A user that was added without a password does not get one.",
  change: "Change",
  deleteUserTitle: (user) => `Delete the user ${user}?`,
  deleteUserEffect: "The clients of this user lose their access. Keys and roles stay.",
  isYou: "You are logged in as this user.",
  addRole: "Add a role",
  addRoleEffect: "The new role has no permissions and no users.",
  deleteRole: (role) => `Delete the role ${role}`,
  deleteRoleEffect: "All users lose this role and its permissions. The keys stay.",
  grant: "Grant",
  grantTitle: (user, role) => `Grant ${user} the role ${role}?`,
  grantEffect: "The user gets all permissions of this role.",
  grantsRoot: "The role root may do everything, including changes of users and members.",
  revoke: "Revoke",
  revokeTitle: (user, role) => `Revoke the role ${role} from ${user}?`,
  revokeEffect: "The user keeps only the permissions of its other roles.",
  addPermission: "Grant a permission",
  permissionTitle: (role) => `Change a permission of ${role}`,
  permissionEffect:
    "This sets the permission for exactly these keys, for all users of the role. Permissions for overlapping ranges still apply.",
};
