//! Certificates that openssl makes with each curve and hash, against a node and against curl.

use coracle_test_support::ports;

use crate::supervisor::fixture::Scene;

/// `ca NAME KEY...` creates a CA. `leaf NAME CA HASH KEY...` creates a certificate for a server or a client.
const TOOLS: &str = r#"set -e
ca() { n=$1; shift; openssl req -x509 -nodes -subj /CN=$n -keyout $n.key -out $n.pem -newkey "$@" 2>/dev/null; cat $n.pem >>cas.pem; }
leaf() { n=$1 by=$2 hash=$3; shift 3; openssl req -nodes -subj /CN=$n -keyout $n.key -newkey "$@" 2>/dev/null |
    openssl x509 -req -CA $by.pem -CAkey $by.key -$hash -extfile names -out $n.pem 2>/dev/null; }
on() { echo "ec -pkeyopt ec_paramgen_curve:$1"; }
echo subjectAltName=IP:127.0.0.1 >names
"#;

#[tokio::test]
async fn every_nist_curve_works_with_every_sha2_hash_and_other_algorithms_are_named() {
    let fixture = Scene::new().await;
    let run = |line: &str| fixture.command(&format!("{TOOLS}{line}")).output().expect("a shell");
    let made = run("for c in P-256 P-384 P-521 secp256k1; do
            ca $c $(on $c); for h in sha256 sha384 sha512; do leaf $c-$h $c $h $(on $c); done
        done
        ca weak rsa:1024; leaf short P-256 sha224 $(on P-256); leaf koblitz secp256k1 sha512 $(on P-256)
        mkdir other; cd other; cp ../names .; ca P-384 $(on P-384); leaf impostor P-384 sha512 $(on P-256)");
    assert!(made.status.success(), "{made:?}");
    let [port, peer_port] = [(); 2].map(|()| ports::reserve());
    let _node = fixture.start(&format!(
        "coracle serve --data tls --listen {port} --peer-listen {peer_port} --tls-cert P-521-sha512.pem \
         --tls-key P-521-sha512.key --tls-client-auth required --tls-client-ca cas.pem 2>node"
    ));
    let url = format!("https://127.0.0.1:{port}");
    let coracle = |name: &str| {
        run(&format!(
            "coracle -u {url} --timeout 1m --cacert P-521.pem --cert {name}.pem --key {name}.key kv ls"
        ))
    };
    for name in ["P-256-sha512", "P-384-sha512", "P-521-sha256", "P-521-sha384", "P-521-sha512"] {
        let output = coracle(name);
        assert!(output.status.success(), "{name}: {output:?}");
    }
    for version in ["1.2", "1.3"] {
        let files = "--cacert P-521.pem --cert P-521-sha384.pem --key P-521-sha384.key";
        let output = run(&format!("curl -fsS --tls-max {version} {files} {url}/livez"));
        assert!(output.status.success(), "{version}: {output:?}");
    }
    for name in ["other/impostor", "short", "koblitz"] {
        assert!(!coracle(name).status.success(), "{name}");
    }
    for words in [
        "CA cannot verify any certificate: its key is ECDSA on secp256k1",
        "its key is RSA with 1024 bits",
        "is signed by ECDSA with SHA-224",
        "is signed by ECDSA with SHA-512, using a key of ECDSA on secp256k1",
    ] {
        fixture.has("node", words).await;
    }
    let stderr = String::from_utf8(coracle("secp256k1-sha256").stderr).unwrap();
    assert!(stderr.contains("its certificate is for ECDSA on secp256k1"), "{stderr}");
}
