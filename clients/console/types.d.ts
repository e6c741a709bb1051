// The types that nearly every module of the console uses.

type Reader = import('./src/api/reader.js').Reader;
type Route = import('./src/router.js').Route;
type Schemas = import('#api').components['schemas'];
type View = import('./src/ui/dom.js').View;
