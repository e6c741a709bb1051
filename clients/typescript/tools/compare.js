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

function compile(files) {
  const host = ts.createCompilerHost(options);
  // Private members make a class incompatible with any other class, including its own next version.
  host.readFile = (path) => ts.sys.readFile(path)?.replace(/^ *(#private|(private|protected) .*);$/gm, '');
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

function* compareProperties(name, before, after) {
  const [old, current] = [propertiesOf(before), propertiesOf(after)];
  for (const [key, property] of old) {
    if (!current.has(key)) yield `${name}: ${key} was removed`;
    else if (has(property, Optional) !== has(current.get(key), Optional)) yield `${name}: ${key} changed optionality`;
  }
  for (const [key, property] of current) {
    if (!old.has(key) && !has(property, Optional)) yield `${name}: ${key} is new, so it must be optional`;
  }
}

function* compare(name, before, after) {
  // Programs write their own values of an interface, such as options and test doubles, but not of a class.
  const isInterface =
    name.startsWith('type ') && before.flags & ts.TypeFlags.Object && !has(before.symbol ?? {}, Class);
  if (isInterface && !checker.isArrayLikeType(before)) yield* compareProperties(name, before, after);
  // Other unions cannot grow, because programs switch over them. The API's enums are open in responses.
  const mayWiden = isInterface || name.startsWith('type api.');
  if (!checker.isTypeAssignableTo(after, before) && !(mayWiden && checker.isTypeAssignableTo(before, after))) {
    yield `${name} is incompatible with its released form`;
  }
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
