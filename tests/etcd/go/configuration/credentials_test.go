package configuration

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"coracle/tests/etcd/nodes"
)

// credentials has the paths that configurations name, and the clients that try to connect.
type credentials struct {
	ca, otherCA, cert, key, crl string
	// The configuration of "plain" is nil.
	clients map[string]*tls.Config
}

// issue signs a certificate for the hosts, or creates a CA if issuer is nil.
func issue(t *testing.T, issuer *tls.Certificate, name string, hosts ...string) *tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	nodes.Must(t, err)
	draft := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
	}
	for _, host := range hosts {
		if address := net.ParseIP(host); address != nil {
			draft.IPAddresses = append(draft.IPAddresses, address)
		} else {
			draft.DNSNames = append(draft.DNSNames, host)
		}
	}
	if issuer == nil {
		draft.IsCA, draft.KeyUsage = true, x509.KeyUsageCertSign|x509.KeyUsageCRLSign
		issuer = &tls.Certificate{Leaf: draft, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, draft, issuer.Leaf, key.Public(), issuer.PrivateKey)
	nodes.Must(t, err)
	leaf, err := x509.ParseCertificate(der)
	nodes.Must(t, err)
	return &tls.Certificate{Certificate: [][]byte{der}, Leaf: leaf, PrivateKey: key}
}

func newCredentials(t *testing.T) *credentials {
	folder := t.TempDir()
	write := func(name, kind string, data []byte) string {
		if kind != "" {
			data = pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: data})
		}
		nodes.Must(t, os.WriteFile(filepath.Join(folder, name), data, 0o600))
		return filepath.Join(folder, name)
	}
	ca, otherCA := issue(t, nil, "ca"), issue(t, nil, "other")
	node, revoked := issue(t, ca, "node", "127.0.0.1"), issue(t, ca, "revoked")
	key, err := x509.MarshalPKCS8PrivateKey(node.PrivateKey)
	nodes.Must(t, err)
	crl, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: ca.Leaf.NotBefore, NextUpdate: ca.Leaf.NotAfter,
		RevokedCertificateEntries: []x509.RevocationListEntry{
			{SerialNumber: revoked.Leaf.SerialNumber, RevocationTime: ca.Leaf.NotBefore},
		},
	}, ca.Leaf, ca.PrivateKey.(*ecdsa.PrivateKey))
	nodes.Must(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(ca.Leaf)
	client := func(own *tls.Certificate) *tls.Config {
		return &tls.Config{
			RootCAs: roots, ServerName: "127.0.0.1",
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own, nil },
		}
	}
	return &credentials{
		ca: write("ca.pem", "CERTIFICATE", ca.Leaf.Raw), otherCA: write("other.pem", "CERTIFICATE", otherCA.Leaf.Raw),
		cert: write("node.pem", "CERTIFICATE", node.Leaf.Raw), key: write("node.key", "PRIVATE KEY", key),
		crl: write("crl.der", "", crl),
		clients: map[string]*tls.Config{
			"plain": nil, "anonymous": client(&tls.Certificate{}), "trusted": client(node), "revoked": client(revoked),
			"other CA":      client(issue(t, otherCA, "node")),
			"host name":     client(issue(t, ca, "named", "localhost")),
			"other address": client(issue(t, ca, "moved", "127.0.0.9")),
			"other domain":  client(issue(t, ca, "moved", "*.other.localhost")),
		},
	}
}
