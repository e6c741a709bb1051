package credential

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

const (
	begin = "-----BEGIN "
	// encodedBegin is how PEM starts after it was encoded in base64.
	encodedBegin = "LS0tLS1"
)

var (
	errEncrypted = errors.New("it is encrypted: remove the passphrase with `openssl pkey -in FILE -out plain.key`")

	anyPurpose = asn1.ObjectIdentifier{2, 5, 29, 37, 0}
	serverAuth = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 1}
	clientAuth = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 2}
)

// File is a DER or PEM file. It is not safe for concurrent use.
type File struct {
	Path string
	// piped is the content of a pipe, which can be read only once.
	piped []byte
}

func isPEM(path string) bool {
	return strings.Contains(path, begin) || strings.HasPrefix(strings.TrimSpace(path), encodedBegin)
}

// parse passes the file's content to decode, and names the file in any error.
func parse[T any](f *File, what string, decode func(content []byte) (T, error)) (result T, err error) {
	if isPEM(f.Path) {
		return result, fmt.Errorf("cannot use %s: expected a file name, but got PEM data", what)
	}
	content := f.piped
	if len(content) == 0 {
		content, err = os.ReadFile(f.Path)
		if info, missing := os.Stat(f.Path); missing == nil && !info.Mode().IsRegular() {
			f.piped = content
		}
	}
	if err == nil {
		result, err = decode(content)
	}
	if err != nil {
		err = fmt.Errorf("cannot use %s in %q: %w", what, f.Path, withoutPath(err))
	}
	return result, err
}

// ReadCAs returns the certificates that are trusted to identify servers. The result is never empty.
func ReadCAs(file *File) ([]*x509.Certificate, error) {
	return parse(file, "the CA certificate", func(content []byte) ([]*x509.Certificate, error) {
		return certificates(content, serverAuth)
	})
}

// ReadIdentity returns a client's certificate chain with its private key.
func ReadIdentity(certFile, keyFile *File) (*tls.Certificate, error) {
	chain, err := parse(certFile, "the certificate", func(content []byte) ([]*x509.Certificate, error) {
		return certificates(content, clientAuth)
	})
	if err != nil {
		return nil, err
	}

	var chainPEM []byte
	for _, certificate := range chain {
		chainPEM = append(chainPEM, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Raw})...)
	}

	return parse(keyFile, "the private key", func(content []byte) (*tls.Certificate, error) {
		key, err := privateKey(content)
		if err != nil {
			return nil, err
		}
		// This detects the key's format from its content, and checks that it belongs to the certificate.
		identity, err := tls.X509KeyPair(chainPEM, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
		return &identity, err
	})
}

// certificates skips damaged certificates if there are others, because public bundles contain some that Go rejects.
func certificates(content []byte, purpose asn1.ObjectIdentifier) (found []*x509.Certificate, damage error) {
	if certificate, err := x509.ParseCertificate(content); err == nil {
		return []*x509.Certificate{certificate}, nil
	}

	for _, s := range sections(content) {
		if !slices.Contains([]string{"CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"}, s.label) {
			continue
		}
		var element asn1.RawValue
		trailer, _ := asn1.Unmarshal(s.bytes(), &element)
		if certificate, err := x509.ParseCertificate(element.FullBytes); err != nil {
			damage = s.damaged()
		} else if isTrusted(trailer, purpose) {
			found = append(found, certificate)
		}
	}

	if len(found) == 0 {
		return nil, cmp.Or(damage, describeContent(content))
	}
	return found, nil
}

// isTrusted reads the settings that OpenSSL appends to a TRUSTED CERTIFICATE.
func isTrusted(trailer []byte, purpose asn1.ObjectIdentifier) bool {
	if len(trailer) == 0 {
		return true
	}
	var settings struct {
		Trusted  []asn1.ObjectIdentifier `asn1:"optional"`
		Rejected []asn1.ObjectIdentifier `asn1:"optional,tag:0"`
	}
	_, err := asn1.Unmarshal(trailer, &settings)
	applies := func(oid asn1.ObjectIdentifier) bool { return oid.Equal(purpose) || oid.Equal(anyPurpose) }
	return err == nil && !slices.ContainsFunc(settings.Rejected, applies) &&
		(settings.Trusted == nil || slices.ContainsFunc(settings.Trusted, applies))
}

// privateKey returns the first key as DER.
func privateKey(content []byte) ([]byte, error) {
	for _, s := range sections(content) {
		switch {
		case !slices.Contains([]string{"PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"}, s.label):
			continue
		case strings.Contains(s.rest, ",ENCRYPTED"):
			return nil, errEncrypted
		case len(s.bytes()) == 0:
			return nil, s.damaged()
		}
		return s.bytes(), nil
	}
	// Every key format starts with a version below 2, unlike a certificate, an encrypted key or a PKCS #12 file.
	var key struct{ Version int }
	if _, err := asn1.Unmarshal(content, &key); err == nil && key.Version < 2 {
		return content, nil
	}
	return nil, describeContent(content)
}

// ascii returns the ASCII characters, which covers UTF-16 and byte-order marks, without BEGIN lines that are commented
// out. It also resolves the \n escapes of text that was copied from JSON.
func ascii(content []byte) string {
	kept := slices.DeleteFunc(slices.Clone(content), func(b byte) bool { return b == 0 || b > 0x7f })
	lines := slices.DeleteFunc(strings.Split(strings.ReplaceAll(string(kept), "\r", "\n"), "\n"), func(line string) bool {
		before, _, isBegin := strings.Cut(line, begin)
		before = strings.Trim(before, " \t\"'")
		return isBegin && before != "" && !strings.HasPrefix(before, "-----END ")
	})
	return strings.NewReplacer(`\n`, "\n", `\r`, "\n").Replace(strings.Join(lines, "\n"))
}

// section is a PEM label, and the text after it up to the next section.
type section struct{ label, rest string }

func sections(content []byte) (found []section) {
	for _, text := range strings.Split(ascii(content), begin)[1:] {
		if label, rest, ok := strings.Cut(text, "-----"); ok {
			found = append(found, section{label, rest})
		}
	}
	return found
}

// bytes returns nil if the section is damaged.
func (s section) bytes() []byte {
	body, _, isComplete := strings.Cut(s.rest, "-----END ")
	// Base64 has no colon, so a line with one is a header.
	lines := slices.DeleteFunc(strings.Split(body, "\n"), func(line string) bool { return strings.Contains(line, ":") })
	body = strings.Join(strings.Fields(strings.Join(lines, "")), "")
	decoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(body, "="))
	if !isComplete || err != nil {
		return nil
	}
	return decoded
}

func (s section) damaged() error { return fmt.Errorf("its %s is damaged or truncated", s.label) }

// describeContent explains what a file contains instead of the expected item.
func describeContent(content []byte) error {
	found, text := sections(content), strings.TrimSpace(ascii(content))
	switch {
	case text == "":
		return errors.New("the file is empty")
	case strings.HasPrefix(text, encodedBegin):
		return errors.New("it is base64-encoded PEM: decode it with `base64 -d`")
	case len(found) == 0:
		return errors.New("it is neither PEM nor DER; convert a .p12 or .pfx file with `openssl pkcs12 -in FILE -nodes`")
	}

	switch label := found[len(found)-1].label; label {
	case "ENCRYPTED PRIVATE KEY":
		return errEncrypted
	case "PKCS7":
		return errors.New("it is PKCS#7: extract the certificates with `openssl pkcs7 -in FILE -print_certs`")
	case "CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST":
		return errors.New("it is a certificate signing request: have a CA sign it first")
	case "TRUSTED CERTIFICATE":
		return errors.New("its certificates are marked as not trusted for this purpose")
	default:
		return fmt.Errorf("the file does not contain one; it holds %.40s", label)
	}
}
