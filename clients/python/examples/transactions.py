"""Sells an item: reduces the stock, records the order and queues its shipment, all or nothing."""

from coracle_client import Coracle

with Coracle() as c:
    c.kv.put("stock/7", "3")

    # docs:begin
    stock = c.kv.get("stock/7")
    assert stock is not None
    sale = c.txn().when_revision("stock/7", stock.mod_revision).when_exists("order/1", False)
    sale.put("stock/7", str(int(stock.value.text()) - 1)).put("order/1", "paid")
    sale.send("ship", "order/1").publish("orders.paid", "order/1")
    result = sale.commit()
    print("sold" if result.succeeded else "the stock has changed; read it again")
    # docs:end

    assert result.succeeded
    assert not sale.commit().succeeded
    assert [entry.value.text() for entry in c.kv.list("stock/")] == ["2"]
    assert c.queue("ship").show().ready == 1
