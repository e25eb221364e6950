// Prints docs/javascript-reference.md, and fails if a public name has no comment.
//
// TypeDoc reads the declarations in types/, so it sees the same comments as a user's editor. The page is laid out here, because TypeDoc's
// Markdown plugin gives each call several headings, and their anchors repeat.

import { fileURLToPath } from "node:url";
import { Application, Comment, DeclarationReflection, LogLevel, ReferenceReflection, ReflectionKind } from "typedoc";

/** @typedef {import("typedoc").SomeType} Type */

const INTRODUCTION = `<!-- Generated from the declarations. To renew it, run in clients/javascript: \
npm ci && ./declarations && npm ci --prefix reference && node reference/generate.js > ../../docs/javascript-reference.md -->
# JavaScript reference

The [guide](javascript.md) has examples. Import everything from \`raftmap\`, except \`testServer\` and \`TestServer\`, which are in \
\`raftmap/testing\`. Among the classes, only \`Client\` and the errors are values; the others are types.

In the signatures, \`K\` and \`V\` are the types of a map's keys and values. \`FirstParts<K>\` is the beginning of a tuple key, and \
\`Tuple<P>\` is the tuple whose parts \`P\` names. The functions under [Conditions and operations](#conditions-and-operations) create \
each \`Condition\` and \`Operation\`.`;

/** The names of each section. */
const SECTIONS = {
  "Clients": "Client ClientOptions Credentials readCertificates",
  "Typed maps": "TypedMap TypedOptions Codec KeyRange Scan",
  "Transactions": "Transaction outsideTransaction",
  "Watches": "TypedWatch TypedChanges TypedChange Watching Changes Change ChangeKind",
  "Mirrors": "TypedMirror Mirror",
  "Locks": "Lock LockOptions",
  "Conditions and operations": "absent present exists hasRevision hasValue put del get extend add",
  "Arguments": "CallOptions ReadOptions ScanOptions PutOptions WriteManyOptions TransactOptions WatchOptions Data Range NewEntry",
  "Results": "Entry TransactionResult OperationResult Member",
  "Errors": "RaftmapError NotApplied NotFree OutcomeUnknown DecodeError",
  "Test servers": "testServer TestServer",
};
const LISTED = Object.values(SECTIONS).flatMap((names) => names.split(" "));
/** Users do not look into these types. */
const OPAQUE = ["Condition", "Operation", "TestContext", "TestServerMembers"];

/** What the page shows instead of helper types that users never name. @type {[RegExp, string][]} */
const REPLACEMENTS = [
  [/\b(?:Given|Synchronous)<(\w)>/g, "$1"],
  [/\bBytes\b/g, "Buffer"],
  [/<ArrayBuffer(?:Like)?>/g, ""],
  [/\bCallOptions & OwnReadOptions\b/g, "ReadOptions"],
  [/\bLoopOptions<K>/g, "KeyRange<K> & RangeOptions"],
  [/\bRangeOptions\b/g, 'Omit<ScanOptions, "keysOnly">'],
  [/\bOrder\b/g, "{ limit?: number; reverse?: boolean }"],
];
const LINE_LENGTH = 100;

/** @param {Type | undefined} type */
const typeText = (type) => REPLACEMENTS.reduce((text, [pattern, shown]) => text.replace(pattern, shown), `${type}`);
/** @param {import("typedoc").Reflection} item */
const commentOf = (item) => Comment.combineDisplayParts(item.comment?.summary).trim();
/** @param {string} text */
const oneLine = (text) => text.replace(/\s+/g, " ");
/** `testServer` and `TestServer` would have the same anchor. @param {string} name */
const titleOf = (name) => (name === "TestServer" ? "The type `TestServer`" : `\`${name}\``);
/** @param {string} name */
const link = (name) => `[\`${name}\`](#${titleOf(name).toLowerCase().replaceAll("`", "").replaceAll(" ", "-")})`;

/** @param {import("typedoc").Reflection} item */
function description(item) {
  const text = commentOf(item);
  if (!text) throw new Error(`${item.getFriendlyFullName()} has no comment`);
  return item.isDeprecated() ? `**Deprecated.** ${text}` : text;
}

/** Follows exports and aliases of the same name to the declaration. @param {DeclarationReflection} item @returns {DeclarationReflection} */
function declarationOf(item) {
  const target = item instanceof ReferenceReflection ? item.getTargetReflection() : item.type?.type === "reference" && item.type.reflection;
  return target instanceof DeclarationReflection && target.name === item.name ? declarationOf(target) : item;
}

/** @param {import("typedoc").SignatureReflection} signature @param {string} name */
function signatureText(signature, name) {
  const parts = (signature.parameters ?? []).map(({ name, flags, type }) => {
    // TypeDoc has no name for an object that the function destructures.
    return `${name.startsWith("__") ? "options" : name}${flags.isOptional ? "?" : ""}: ${typeText(type)}`;
  });
  const result = name.startsWith("new ") ? "" : `: ${typeText(signature.type)}`;
  const line = `${name}(${parts.join(", ")})${result}`;
  return line.length <= LINE_LENGTH ? line : `${name}(\n${parts.map((part) => `  ${part},\n`).join("")})${result}`;
}

/** @param {DeclarationReflection} item @param {string} name */
function* call({ signatures = [] }, name) {
  yield ["```ts", ...signatures.map((signature) => signatureText(signature, name)), "```"].join("\n");
  yield* new Set(signatures.map(description));
  const parameters = signatures.flatMap((signature) => signature.parameters ?? []).filter(commentOf);
  yield [...new Set(parameters.map((each) => `- \`${each.name}\`: ${oneLine(commentOf(each))}`))].join("\n");
}

/** @param {DeclarationReflection} item */
function property(item) {
  const { type } = item.getSignature ?? item;
  return `- \`${item.name}${item.flags.isOptional ? "?" : ""}: ${typeText(type)}\`. ${oneLine(description(item.getSignature ?? item))}`;
}

/** @param {DeclarationReflection} item */
function* classBlocks(item) {
  yield description(item) + (item.extendedTypes ? ` It extends \`${item.extendedTypes[0]}\`.` : "");
  const members = (item.children ?? []).filter((member) => !member.flags.isInherited);
  // Only the constructors that users call have a comment.
  const constructor = members.find((member) => member.kindOf(ReflectionKind.Constructor) && member.signatures?.some(commentOf));
  if (constructor) yield* call(constructor, `new ${item.name}`);
  yield members.filter((member) => member.kindOf([ReflectionKind.Property, ReflectionKind.Accessor])).map(property).join("\n");
  for (const method of members.filter((member) => member.kindOf(ReflectionKind.Method))) {
    const name = method.name.replace("[", "[Symbol.");
    yield `#### \`${item.name}${name.startsWith("[") ? "" : "."}${name}\``;
    yield* call(method, method.flags.isStatic ? `static ${name}` : name);
  }
}

/** The properties of an alias. Those of a type with its own heading are a link. @param {DeclarationReflection} alias @returns {string[]} */
function properties({ children, type }) {
  /** @param {Type | undefined} part @returns {string[]} */
  const ofPart = (part) => {
    if (part?.type === "intersection" || part?.type === "union") return part.types.flatMap(ofPart);
    if (part?.type !== "reference") return [];
    if (LISTED.includes(part.name)) return [`- The properties of ${link(part.name)}.`];
    if (part.name === "Omit") return [`- The other properties of ${link(`${part.typeArguments?.[0]}`)}.`];
    return part.reflection instanceof DeclarationReflection ? properties(declarationOf(part.reflection)) : [];
  };
  return children?.map(property) ?? ofPart(type);
}

/** @param {Map<string, DeclarationReflection>} exported */
function* page(exported) {
  yield INTRODUCTION;
  yield Object.entries(SECTIONS).map(([title, names]) => `- **${title}:** ${names.split(" ").map(link).join(", ")}`).join("\n");
  for (const [title, names] of Object.entries(SECTIONS)) {
    yield `## ${title}`;
    for (const name of names.split(" ")) {
      const item = exported.get(name);
      if (!item) throw new Error(`the package does not export ${name}`);
      yield `### ${titleOf(name)}`;
      if (item.kindOf(ReflectionKind.Class)) yield* classBlocks(item);
      else if (item.kindOf(ReflectionKind.Function)) yield* call(item, name);
      else yield properties(item).join("\n") || `\`\`\`ts\ntype ${name} = ${typeText(item.type)}\n\`\`\``;
    }
  }
}

const application = await Application.bootstrap({
  tsconfig: fileURLToPath(new URL("tsconfig.json", import.meta.url)),
  entryPoints: [fileURLToPath(new URL("../types/**/*.d.cts", import.meta.url))],
  excludeInternal: true,
  skipErrorChecking: true,
  readme: "none",
  sort: ["source-order"],
  logLevel: LogLevel.Error,
});
const project = await application.convert();
if (!project) throw new Error("TypeDoc cannot read the declarations");

const entries = project.children?.filter((module) => ["index", "testing"].includes(module.name)) ?? [];
const exported = new Map(entries.flatMap((module) => module.children ?? []).map((item) => [item.name, declarationOf(item)]));
const unlisted = [...exported.keys()].filter((name) => !LISTED.includes(name) && !OPAQUE.includes(name));
if (unlisted.length > 0) throw new Error(`add these names to SECTIONS: ${unlisted.join(", ")}`);
console.log([...page(exported)].filter(Boolean).join("\n\n"));
