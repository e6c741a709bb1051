package coracle.client;

import static coracle.client.Conditions.result;
import static coracle.client.WriteOption.comment;
import static coracle.client.WriteOption.ifUnchangedSince;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.ProblemException;
import coracle.client.generated.ErrorCode;
import coracle.client.generated.Model;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** Covers key versions: policies, comments, diff, rollback and purge. */
@ExtendWith(CoracleExtension.class)
class VersionsTest {
    @Test
    void aBadPushIsRolledBack(Coracle coracle) {
        var kv = coracle.kv();
        var versions = kv.prefixVersions("c/");
        var policy = kv.setVersionPolicy("c/", 9, Duration.ofHours(1));
        assertEquals(List.of(9L, Duration.ofHours(1)), List.of(policy.keep(), policy.keepDeleted()));
        assertTrue(kv.versionPolicies().contains(policy));
        long good = kv.put("c/db", "primary", comment("put")).revision();
        long bad = coracle.txn().put("c/db", "replica").commit(comment("txn")).revision();
        kv.put("c/debug", "on", comment("new"));

        var diff = versions.diff(good);
        assertEquals("primary", diff.items().get(0).before().value().text());
        assertNull(diff.items().get(1).before());
        assertEquals(1, versions.diff(good, bad).items().size());
        var rejected = assertThrows(ProblemException.class, () -> versions.rollback(good, ifUnchangedSince(good)));
        assertEquals(ErrorCode.REVISION_MISMATCH, rejected.code());
        var done = versions.rollback(good, ifUnchangedSince(diff.to()), comment("undo"));
        assertEquals(List.of(1L, 1L), List.of(done.written(), done.deleted()));
        assertEquals("primary", kv.getText("c/db").orElseThrow());

        assertEquals(
                List.of("undo", "undo", "new", "txn", "put"),
                versions.list().stream().map(Model.KeyVersion::comment).toList());
        assertEquals(2, kv.versions("c/db").purge().deleted());
        assertEquals(1, kv.deleteVersionPolicy("c/").deleted());
    }

    @Test
    void aDiffHasAllPages(Coracle coracle) throws Exception {
        long start = coracle.kv().setVersionPolicy("pages/", 2).completeSince();
        for (int batch = 0; batch < 11; batch++) {
            var txn = coracle.txn();
            for (int number = 0; number < 100; number++) {
                txn.put("pages/" + batch + "/" + number, "v");
            }
            txn.commit();
        }
        var diff = result(coracle.async().kv().prefixVersions("pages/").diff(start));
        assertEquals(
                1100,
                diff.items().stream().map(Model.KeyDifference::key).distinct().count());
    }
}
