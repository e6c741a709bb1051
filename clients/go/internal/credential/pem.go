package credential

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
)

const (
	begin = "-----BEGIN "
	// encodedBegin is how PEM starts after it was encoded in base64.
	encodedBegin = "LS0tLS1"

	formatHint = "use PEM in ASCII or DER, and a key without a passphrase; " +
		"convert a file with `openssl x509`, `openssl pkey` or `openssl pkcs12 -nodes`"
)

// activeBegin matches the first line of a section that is not commented out.
var activeBegin = regexp.MustCompile(`(?m)^[^#\n]*` + begin)

// File is a DER or PEM file. It is not safe for concurrent use.
type File struct {
	Path string
	// piped is the content of a pipe, which can be read only once.
	piped []byte
}

func isPEM(path string) bool {
	return strings.Contains(path, begin) || strings.HasPrefix(strings.TrimSpace(path), encodedBegin)
}

// ReadCAs returns the certificates that are trusted to identify servers. The result is never empty.
func ReadCAs(file *File) ([]*x509.Certificate, error) {
	const what = "the CA certificate"
	blocks, err := file.read(what, "CERTIFICATE")
	if err != nil {
		return nil, err
	}

	// Like x509.CertPool, this skips a certificate that Go rejects, because public bundles contain some.
	var found []*x509.Certificate
	for _, block := range blocks {
		var certificate *x509.Certificate
		if certificate, err = x509.ParseCertificate(block.Bytes); err == nil {
			found = append(found, certificate)
		}
	}
	if len(found) == 0 {
		return nil, file.unusable(what, err)
	}
	return found, nil
}

// ReadIdentity returns a client's certificate chain with its private key.
func ReadIdentity(certFile, keyFile *File) (*tls.Certificate, error) {
	chain, err := certFile.read("the certificate", "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	keys, err := keyFile.read("the private key", "PRIVATE KEY")
	if err != nil {
		return nil, err
	}

	var chainPEM []byte
	for _, block := range chain {
		chainPEM = append(chainPEM, pem.EncodeToMemory(block)...)
	}
	identity, err := tls.X509KeyPair(chainPEM, pem.EncodeToMemory(keys[0]))
	if err != nil {
		return nil, keyFile.unusable(fmt.Sprintf("the certificate in %q with the private key", certFile.Path), err)
	}
	return &identity, nil
}

// read returns the file's sections whose label ends with kind. The result is never empty.
func (f *File) read(what, kind string) (blocks []*pem.Block, err error) {
	if isPEM(f.Path) {
		return nil, fmt.Errorf("cannot use %s: expected a file name, but got PEM data", what)
	}

	content := f.piped
	if len(content) == 0 {
		if content, err = os.ReadFile(f.Path); err != nil {
			return nil, fmt.Errorf("cannot use %s in %q: %w", what, f.Path, withoutPath(err))
		}
		if info, missing := os.Stat(f.Path); missing == nil && !info.Mode().IsRegular() {
			f.piped = content
		}
	}

	if blocks, err = decode(content, kind); err != nil {
		return nil, f.unusable(what, err)
	}
	return blocks, nil
}

func (f *File) unusable(what string, cause error) error {
	return fmt.Errorf("cannot use %s in %q: %w; %s", what, f.Path, cause, formatHint)
}

// decode treats content without a PEM section as one section in DER.
func decode(content []byte, kind string) (blocks []*pem.Block, err error) {
	if !bytes.Contains(content, []byte(begin)) {
		return []*pem.Block{{Type: kind, Bytes: content}}, nil
	}

	// pem.Decode skips what it cannot read, which would silently shorten a bundle.
	unread := len(activeBegin.FindAll(content, -1))
	for block, rest := pem.Decode(bytes.TrimPrefix(content, []byte("\ufeff"))); block != nil; block, rest = pem.Decode(rest) {
		unread--
		if kind == "CERTIFICATE" && strings.HasSuffix(block.Type, " CERTIFICATE") {
			return nil, fmt.Errorf("a %.40s is not supported", block.Type)
		}
		if strings.HasSuffix(block.Type, kind) {
			blocks = append(blocks, block)
		}
	}

	if unread > 0 || bytes.Contains(content, []byte{0}) {
		return nil, errors.New("a PEM section is damaged, indented or in another encoding")
	}
	if len(blocks) == 0 {
		return nil, fmt.Errorf("it has no %s section", kind)
	}
	return blocks, nil
}
