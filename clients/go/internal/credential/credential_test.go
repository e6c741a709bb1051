package credential

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func encode(label string, der ...[]byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: label, Bytes: slices.Concat(der...)})
}

func newIdentity() (certificate, key []byte) {
	private := ed25519.NewKeyFromSeed([]byte(rand.Text() + rand.Text())[:ed25519.SeedSize])
	template := &x509.Certificate{}
	return must(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)),
		must(x509.MarshalPKCS8PrivateKey(private))
}

func save(t *testing.T, parts ...[]byte) *File {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, slices.Concat(parts...), 0o600); err != nil {
		t.Fatal(err)
	}
	return &File{Path: path}
}

func TestABundleYieldsItsUsableCertificates(t *testing.T) {
	certificate, _ := newIdentity()
	trustedFor := func(purpose asn1.ObjectIdentifier) []byte {
		return encode("TRUSTED CERTIFICATE", certificate, must(asn1.Marshal([][]asn1.ObjectIdentifier{{purpose}})))
	}
	file := save(t, encode("CERTIFICATE", []byte("damaged")), trustedFor(clientAuth), trustedFor(serverAuth))
	if found := must(ReadCAs(file)); len(found) != 1 {
		t.Fatalf("got %d certificates", len(found))
	}
}

func TestAPipeIsReadOnlyOnce(t *testing.T) {
	certificate, key := newIdentity()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	must(writer.Write(slices.Concat(encode("CERTIFICATE", certificate), encode("PRIVATE KEY", key))))
	writer.Close()
	file := &File{Path: fmt.Sprint("/dev/fd/", reader.Fd())}
	if _, err := os.Stat(file.Path); err != nil {
		t.Skip("a pipe has no path on this system")
	}
	must(ReadIdentity(file, file))
	must(ReadIdentity(file, file))
}

func TestTheErrorForAWrongKeyNamesTheCause(t *testing.T) {
	certificate, _ := newIdentity()
	_, otherKey := newIdentity()
	for cause, content := range map[string][]byte{
		"does not match":       otherKey,
		"neither PEM nor DER":  certificate,
		"it holds CERTIFICATE": encode("CERTIFICATE", certificate),
		"empty":                nil,
	} {
		if _, err := ReadIdentity(save(t, certificate), save(t, content)); !strings.Contains(fmt.Sprint(err), cause) {
			t.Errorf("got the error %v, want %q", err, cause)
		}
	}
}

func TestASecretIsOneLineAndATokenOneWord(t *testing.T) {
	if password := must(ReadPassword(save(t, []byte("\ufeff two words \r\n\r\n")).Path)); password != " two words " {
		t.Errorf("got the password %q", password)
	}
	if _, err := ReadPassword(save(t, []byte("first\nsecond\n")).Path); !strings.Contains(fmt.Sprint(err), "one line") {
		t.Errorf("got the error %v", err)
	}
	if _, err := ReadToken(save(t, []byte("two words\n")).Path); !strings.Contains(fmt.Sprint(err), "one word") {
		t.Errorf("got the error %v", err)
	}
}
