package nodes

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Certificates are the files of a CA and of one certificate for 127.0.0.1, which both nodes and clients present.
type Certificates struct {
	Authority, Cert, Key string
	Client               *tls.Config
}

// NewCertificates generates a CA and a certificate.
func NewCertificates(t testing.TB) *Certificates {
	folder := t.TempDir()
	write := func(name, kind string, der []byte, err error) string {
		Must(t, err)
		path := filepath.Join(folder, name)
		Must(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	draft := func(name string) (*x509.Certificate, *ecdsa.PrivateKey) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		Must(t, err)
		return &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
			NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		}, key
	}
	authority, authorityKey := draft("authority")
	authority.IsCA, authority.KeyUsage = true, x509.KeyUsageCertSign
	leaf, leafKey := draft("node")
	leaf.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}

	c := &Certificates{Client: &tls.Config{RootCAs: x509.NewCertPool()}}
	der, err := x509.CreateCertificate(rand.Reader, authority, authority, authorityKey.Public(), authorityKey)
	c.Authority = write("authority.pem", "CERTIFICATE", der, err)
	authority, err = x509.ParseCertificate(der)
	Must(t, err)
	c.Client.RootCAs.AddCert(authority)
	der, err = x509.CreateCertificate(rand.Reader, leaf, authority, leafKey.Public(), authorityKey)
	c.Cert = write("cert.pem", "CERTIFICATE", der, err)
	der, err = x509.MarshalPKCS8PrivateKey(leafKey)
	c.Key = write("key.pem", "PRIVATE KEY", der, err)
	pair, err := tls.LoadX509KeyPair(c.Cert, c.Key)
	Must(t, err)
	c.Client.Certificates = []tls.Certificate{pair}
	return c
}
