// Adds dist/cjs, the CommonJS form of the ES modules in dist.
//
// Node loads this form for `import` too, so a program has one copy of each class and `instanceof` works across module
// systems. The declarations also exist only once. The ES modules remain for browsers and bundlers.
// Node can `require` an ES module, but Jest in its default configuration cannot.

import { mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join, posix, sep } from 'node:path';
import ts from 'typescript';

const ENTRIES = ['index', 'testing'];
const dist = join(import.meta.dirname, '../dist');
const compilerOptions = { module: ts.ModuleKind.CommonJS, target: ts.ScriptTarget.ES2022 };

function write(name, text) {
  mkdirSync(dirname(join(dist, name)), { recursive: true });
  writeFileSync(join(dist, name), text);
}

function toCommonJs(name, source) {
  const platform = posix.relative(posix.dirname(name), 'platform/node.js');
  const resolved = source
    .replace("'#platform'", `'./${platform}'`)
    .replaceAll('import.meta.url', "require('node:url').pathToFileURL(__filename).href");
  return ts.transpileModule(resolved, { compilerOptions }).outputText;
}

/** `#private` is an error for the default target of TypeScript 5. A private property also keeps a class nominal. */
function withoutPrivateNames(declarations) {
  return declarations.replace(/(class (\w+).*\n +)#private;/g, '$1private readonly _private$2;');
}

for (const name of readdirSync(dist, { recursive: true }).map((path) => path.replaceAll(sep, '/'))) {
  const read = () => readFileSync(join(dist, name), 'utf8');
  if (name.endsWith('.js') && name !== 'platform/web.js') write(`cjs/${name}`, toCommonJs(name, read()));
  if (name.endsWith('.d.ts')) {
    write(`cjs/${name}`, withoutPrivateNames(read()));
    rmSync(join(dist, name));
  }
}
write('cjs/package.json', '{ "type": "commonjs" }\n');
for (const entry of ENTRIES) {
  const names = Object.keys(createRequire(import.meta.url)(`../dist/cjs/${entry}.js`));
  write(`cjs/${entry}.mjs`, `import entry from './${entry}.js';\nexport const { ${names.join(', ')} } = entry;\n`);
  write(`${entry}.d.ts`, `export * from './cjs/${entry}.js';\n`);
}
