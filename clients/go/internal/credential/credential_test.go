package credential

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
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

func TestABundleIsReadWholeOrRejected(t *testing.T) {
	certificate, key := newIdentity()
	plain := encode("CERTIFICATE", certificate)
	windows := bytes.ReplaceAll(plain, []byte("\n"), []byte("\r\n"))
	mark := []byte("\ufeff")
	utf16 := []byte{0xff, 0xfe}
	for _, character := range windows {
		utf16 = append(utf16, character, 0)
	}
	prefixed := func(prefix string) []byte {
		return []byte(prefix + strings.ReplaceAll(string(plain), "\n", "\n"+prefix) + "\n")
	}

	const rejected = 0
	for name, test := range map[string]struct {
		parts [][]byte
		want  int
	}{
		"DER":                    {[][]byte{certificate}, 1},
		"Notepad":                {[][]byte{mark, windows, windows}, 2},
		"no last line feed":      {[][]byte{plain, bytes.TrimSpace(plain)}, 2},
		"with a key":             {[][]byte{encode("PRIVATE KEY", key), plain}, 1},
		"commented out":          {[][]byte{prefixed("# "), plain}, 1},
		"rejected by Go":         {[][]byte{encode("CERTIFICATE", []byte("other")), plain}, 1},
		"empty":                  {nil, rejected},
		"two in DER":             {[][]byte{certificate, certificate}, rejected},
		"UTF-16":                 {[][]byte{utf16}, rejected},
		"appended by PowerShell": {[][]byte{plain, utf16}, rejected},
		"a mark inside":          {[][]byte{plain, mark, windows}, rejected},
		"indented":               {[][]byte{prefixed("  "), plain}, rejected},
		"joined":                 {[][]byte{bytes.TrimSpace(plain), plain, plain}, rejected},
		"truncated":              {[][]byte{plain, plain[:100]}, rejected},
		"trust settings":         {[][]byte{plain, encode("TRUSTED CERTIFICATE", certificate)}, rejected},
	} {
		found, err := ReadCAs(save(t, test.parts...))
		if len(found) != test.want || test.want == rejected && !strings.Contains(fmt.Sprint(err), formatHint) {
			t.Errorf("%s: got %d certificates, and the error %v", name, len(found), err)
		}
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
		"does not match":  otherKey,
		"failed to parse": certificate,
		"no PRIVATE KEY":  encode("CERTIFICATE", certificate),
		"passphrase":      encode("ENCRYPTED PRIVATE KEY", []byte("unreadable")),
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
