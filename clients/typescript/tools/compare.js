// Prints the changes that break the public API, given the folders of the old and the new package.
// The compiler decides whether two types are compatible. API Extractor would only report that they differ.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import ts from 'typescript';

const [oldFolder, newFolder] = process.argv.slice(2);
const options = { strict: true, skipLibCheck: true, module: ts.ModuleKind.Node16, target: ts.ScriptTarget.ES2022 };
const { Alias, Class, Module, Optional, Type, Value } = ts.SymbolFlags;
const has = (symbol, flags) => (symbol.flags & flags) !== 0;

/**
 * Rewrites declarations so that two versions can be compared. Private members would make a class incompatible with any
 * other class, including its own next version.
 */
function structural(text) {
  return text.replace(/^ *(#private|(private|protected) .*);$/gm, '');
}

function compile(files) {
  const host = ts.createCompilerHost(options);
  host.readFile = (path) => {
    const text = ts.sys.readFile(path);
    return text && !path.includes('/node_modules/') ? structural(text) : text;
  };
  return ts.createProgram(files, options, host);
}

/** Yields the name and symbol of each export, including those of exported namespaces. */
function* exportsOf(checker, module, prefix = '') {
  for (const exported of checker.getExportsOfModule(module)) {
    const symbol = has(exported, Alias) ? checker.getAliasedSymbol(exported) : exported;
    if (has(symbol, Module)) yield* exportsOf(checker, symbol, `${prefix}${exported.name}.`);
    else yield [prefix + exported.name, symbol, ts.isTypeOnlyImportOrExportDeclaration(exported.declarations[0])];
  }
}

/** Writes a file that names each exported type and value of a package, so that generic types get arguments. */
function writeIndex(folder) {
  const entries = Object.entries(JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')).exports);
  const typed = entries.filter(([, entry]) => entry.types);
  const program = compile(typed.map(([, entry]) => join(folder, entry.types)));
  const checker = program.getTypeChecker();
  const lines = [];
  for (const [path, { types }] of typed) {
    const module = checker.getSymbolAtLocation(program.getSourceFile(join(folder, types)));
    for (const [name, symbol, isTypeOnly] of exportsOf(checker, module)) {
      const reference = `import('${types.replace(/\.d\.ts$/, '.js')}').${name}`;
      const label = path === '.' ? name : `${name} of ${path}`;
      const generics = symbol.declarations[0].typeParameters?.map(() => 'any').join(', ');
      if (has(symbol, Type)) lines.push(`'type ${label}': ${reference}${generics ? `<${generics}>` : ''};`);
      if (has(symbol, Value) && !isTypeOnly) lines.push(`'value ${label}': typeof ${reference};`);
    }
  }
  const index = join(folder, 'exports.d.ts');
  writeFileSync(index, `export declare const exported: {\n${lines.join('\n')}\n};\n`);
  return index;
}

const indexes = [writeIndex(oldFolder), writeIndex(newFolder)];
const program = compile(indexes);
const checker = program.getTypeChecker();
const propertiesOf = (type) => new Map(checker.getPropertiesOfType(type).map((symbol) => [symbol.name, symbol]));
const [oldExports, newExports] = indexes.map((index) => {
  const [exported] = checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(index)));
  return propertiesOf(checker.getTypeOfSymbol(exported));
});

const isClass = (type) => has(type.symbol ?? {}, Class);

/**
 * Returns whether `after` accepts every value that `before` accepted. A class stands for its next version, because
 * programs get their instances from the library.
 */
function accepts(before, after, seen = new Set()) {
  if (checker.isTypeAssignableTo(before, after) || seen.has(before)) return true;
  const nested = (old, current) => accepts(old, current, new Set([...seen, before]));
  if (before.isUnion()) return before.types.every((member) => nested(member, after));
  if (after.isUnion()) return after.types.some((member) => accepts(before, member, seen));
  if (!(before.flags & after.flags & ts.TypeFlags.StructuredType)) return false;
  if (isClass(before)) return before.symbol.name === after.symbol?.name;
  if (checker.isArrayLikeType(before)) return nested(before.getNumberIndexType(), after.getNumberIndexType() ?? after);
  // The library passes its own objects to callbacks, so the assignability of the whole export covers them.
  if (before.getCallSignatures().length > 0) return after.getCallSignatures().length > 0;
  const current = propertiesOf(after);
  return [...propertiesOf(before)].every(
    ([key, old]) => current.has(key) && nested(checker.getTypeOfSymbol(old), checker.getTypeOfSymbol(current.get(key))),
  );
}

/** The compiler accepts a method whose parameter has become narrower, so parameters are compared here. */
function* compareParameters(name, before, after) {
  const parameters = (signature) => signature.parameters.map((symbol) => checker.getTypeOfSymbol(symbol));
  const successors = after.getCallSignatures().map(parameters);
  for (const signature of before.getCallSignatures().filter((it) => !it.typeParameters)) {
    const covers = (current) => parameters(signature).every((old, at) => current[at] && accepts(old, current[at]));
    if (!successors.some(covers)) yield `${name} accepts fewer arguments`;
  }
}

function* compareProperties(name, before, after) {
  const [old, current] = [propertiesOf(before), propertiesOf(after)];
  for (const [key, property] of old) {
    const successor = current.get(key);
    if (!successor) yield `${name}: ${key} was removed`;
    else if (has(property, Optional) !== has(successor, Optional)) yield `${name}: ${key} changed optionality`;
    else
      yield* compareParameters(
        `${name}: ${key}`,
        checker.getTypeOfSymbol(property),
        checker.getTypeOfSymbol(successor),
      );
  }
  // Programs write their own values of an interface, such as options and test doubles, but not of a class.
  for (const [key, property] of name.startsWith('type ') && !isClass(before) ? current : []) {
    if (!old.has(key) && !has(property, Optional)) yield `${name}: ${key} is new, so it must be optional`;
  }
}

function* compare(name, before, after) {
  const isObject = before.flags & ts.TypeFlags.Object && !checker.isArrayLikeType(before);
  if (isObject) yield* compareProperties(name, before, after);
  if (name.startsWith('type ') && !accepts(before, after)) yield `${name} accepts fewer values`;
  // Options, and the types of the HTTP API, may widen. Other unions cannot, because programs switch over them.
  const mayWiden = name.endsWith('Options') || name.startsWith('type api.');
  if (!mayWiden && !checker.isTypeAssignableTo(after, before)) yield `${name} is incompatible with its released form`;
}

function* breaks() {
  for (const [name, symbol] of oldExports) {
    if (!newExports.has(name)) yield `${name} was removed`;
    // The type of this list is a tuple, which changes with each new code.
    else if (name !== 'value ERROR_CODES') {
      yield* compare(name, checker.getTypeOfSymbol(symbol), checker.getTypeOfSymbol(newExports.get(name)));
    }
  }
}

for (const text of breaks()) {
  console.error(text);
  process.exitCode = 1;
}
