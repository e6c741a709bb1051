// Sells an item: the stock, the order, its shipment and an event change together or not at all.

import assert from 'node:assert/strict';
import { Coracle } from 'coracle-client';

await using coracle = new Coracle();
await coracle.kv.put('stock/7', '3');
await coracle.kv.delete('order/1');
const stock = await coracle.kv.get('stock/7');
assert.ok(stock);

// docs:begin
const sale = await coracle
  .txn()
  .whenAbsent('order/1')
  .whenRevision('stock/7', stock.mod_revision)
  .put('stock/7', String(Number(stock.value.text()) - 1))
  .put('order/1', 'paid')
  .send('ship', 'order/1')
  .publish('orders.paid', 'order/1')
  .commit();
console.log(sale.succeeded ? 'sold' : 'another client was faster: read the stock again');
// docs:end

assert.ok(sale.succeeded);
assert.equal((await coracle.kv.get('stock/7'))?.value.text(), '2');
