import coracle.client.Coracle;
import coracle.client.Message;

/** Records a sale atomically: the stock, the order and the shipment. */
final class Transactions {
    private Transactions() {}

    public static void main(String[] arguments) {
        try (var coracle = new Coracle()) {
            coracle.kv().put("stock/7", "3");
            coracle.kv().delete("order/1");
            // docs:begin
            var stock = coracle.kv().get("stock/7").orElseThrow();
            var sale = coracle.txn()
                    .whenRevision("stock/7", stock.modRevision())
                    .whenAbsent("order/1")
                    .put(
                            "stock/7",
                            String.valueOf(Integer.parseInt(stock.value().text()) - 1))
                    .put("order/1", "paid")
                    .send("ship", Message.of("order/1"))
                    .commit();
            System.out.println(sale.succeeded() ? "sold" : "the stock has changed; read it again");
            // docs:end
            Expect.equal(true, sale.succeeded());
            Expect.equal("2", coracle.kv().getText("stock/7").orElseThrow());
        }
    }
}
