//! Tests modes, owners, deletions and old revisions in `kv export` and `kv import`.

use super::versions::prints;
use crate::supervisor::fixture::Scene;

#[tokio::test]
async fn exported_files_get_the_mode_and_owner() {
    let owner = if rustix::process::geteuid().is_root() { "1234:5678" } else { "$(id -u):$(id -g)" };
    prints(
        &Scene::new().await,
        &[
            ("quiet kv put d/f 1; umask 077; quiet kv export new/out --mode 640", ""),
            ("stat -c %a new new/out new/out/d new/out/d/f | xargs", "755 755 755 640\n"),
            ("quiet kv export old; stat -c %a old old/d/f | xargs", "700 600\n"),
            (
                "fails kv export old --mode 0444 --owner $(id -un):$(id -gn) | tail -1; grep -c 'can enter' err",
                "0\n2\n",
            ),
            (&format!("quiet kv export old --owner {owner}; [ $(stat -c %u:%g old/d/f) = {owner} ]"), ""),
            ("stat -c %a old old/d/f | xargs", "700 444\n"),
            (
                "for it in mode=u+r mode=4755 mode=64 owner= owner=no-such-user; do fails kv export x --$it; done | uniq",
                "2\n",
            ),
        ],
    );
}

#[tokio::test]
async fn an_import_deletes_only_the_keys_of_missing_files() {
    let import = "c kv import src --prefix p/ --delete --exclude '*.bak' --exclude secrets/ -o table";
    let kept = (
        "c kv ls -o raw | xargs",
        "p/.git/x p//odd p/a.bak p/link/x p/live p/new p/secrets/ p/secrets/x p2\n",
    );
    prints(
        &Scene::new().await,
        &[
            (
                "for key in p/old p/d/old p/.git/x p//odd p/a.bak p/link/x p/secrets/ p/secrets/x p2; do quiet kv put $key 1; done",
                "",
            ),
            ("quiet kv put p/live 1 --ttl 1h; mkdir src; fails kv import src --prefix p/ --delete", "4\n"),
            (
                "touch src/new; ln -s nowhere src/link; fails kv import src --prefix p --delete; fails kv import src --delete",
                "2\n2\n",
            ),
            (&format!("{import} --dry-run | xargs"), "KEY BYTES p/new 0 p/d/old (delete) p/old (delete)\n"),
            (&format!("{import} | grep -E 'written|steps|deleted' | xargs"), "written 1 steps 1 deleted 2\n"),
            kept,
            ("mkdir many; cd many; touch $(seq 130); quiet kv import . --prefix p/", ""),
            (
                &format!("{import} | grep -E 'written|steps|deleted' | xargs"),
                "written 0 steps 130 deleted 130\n",
            ),
            kept,
        ],
    );
}

#[tokio::test]
async fn a_versioned_prefix_is_read_at_a_compacted_revision() {
    prints(
        &Scene::new().await,
        &[
            (
                "quiet kv put c/same 1; quiet kv versioning set c/; quiet kv put c/changed 2; c kv put c/gone 3 -o raw",
                "4\n",
            ),
            (
                "quiet kv put c/changed 4; quiet kv delete c/gone; quiet kv put c/new 5; quiet kv put other 6",
                "",
            ),
            ("quiet compact --revision 8; fails kv export all --revision 4; grep -c compacted err", "1\n1\n"),
            (
                "quiet kv export out --prefix c/ --revision 4; cd out; grep . * | xargs",
                "changed:2 gone:3 same:1\n",
            ),
            (
                "for key in same changed gone; do c kv get c/$key --revision 4; done; fails kv get c/gone --revision 6",
                "1233\n",
            ),
        ],
    );
}
