package coracle

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"strings"
	"sync"

	"coracle.invalid/client/internal/credential"
)

// tlsSettings loads the TLS configuration from its files. While they are unusable, their last contents stay in use.
type tlsSettings struct {
	base *tls.Config

	mu                        sync.Mutex
	caFile, certFile, keyFile *credential.File
	roots                     *x509.CertPool
	certificate               *tls.Certificate
}

func newTLSSettings(config *Config) *tlsSettings {
	s := &tlsSettings{
		base:     cmp.Or(config.TLS, &tls.Config{}).Clone(),
		caFile:   &credential.File{Path: config.CAFile},
		certFile: &credential.File{Path: config.CertFile},
		keyFile:  &credential.File{Path: config.KeyFile},
	}
	if config.KeyFile == "" || config.KeyFile == config.CertFile {
		s.keyFile = s.certFile
	}
	return s
}

// load returns the configuration for new connections, and the client certificate that is current.
func (s *tlsSettings) load() (config *tls.Config, certificate *tls.Certificate, err error) {
	config = s.base.Clone()
	config.NextProtos = nil
	if s.caFile.Path != "" {
		if config.RootCAs, err = s.rootCAs(); err != nil {
			return nil, nil, err
		}
	}
	if s.certFile.Path != "" {
		config.GetClientCertificate = s.clientCertificate
		certificate, err = s.clientCertificate(nil)
	}
	return config, certificate, err
}

func (s *tlsSettings) rootCAs() (*x509.CertPool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if certificates, err := credential.ReadCAs(s.caFile); err == nil {
		s.roots = cmp.Or(s.base.RootCAs, x509.NewCertPool()).Clone()
		for _, certificate := range certificates {
			s.roots.AddCert(certificate)
		}
	} else if s.roots == nil {
		return nil, err
	}
	return s.roots, nil
}

func (s *tlsSettings) clientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if certificate, err := credential.ReadIdentity(s.certFile, s.keyFile); err == nil {
		s.certificate = certificate
	} else if s.certificate == nil {
		return nil, err
	}
	return s.certificate, nil
}

// hasReplaced reports whether the files now have another client certificate than old, which may be nil.
func (s *tlsSettings) hasReplaced(old *tls.Certificate) bool {
	if old == nil {
		return false
	}
	current, err := s.clientCertificate(nil)
	return err == nil && !bytes.Equal(current.Certificate[0], old.Certificate[0])
}

// tlsAdvice returns what to do about a rejected handshake, or "" if err is not one.
func tlsAdvice(err error) string {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "check the host name, and set CORACLE_CACERT or Config.CAFile to the node's CA"
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return "the port does not use TLS, so use http://"
	}
	// With TLS 1.3, the alert about a client certificate arrives after the request was written. The node has not read
	// that request. Other alerts prove nothing.
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		for _, reason := range []string{"certificate", "handshake failure", "access denied"} {
			if strings.Contains(alert.Err.Error(), reason) {
				return "set CORACLE_CERT and CORACLE_KEY to a client certificate that the node accepts"
			}
		}
	}
	return ""
}
