package coracle

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
)

// tlsSettings loads the TLS configuration from its files.
type tlsSettings struct {
	base                      *tls.Config
	caFile, certFile, keyFile string
	// certificate is the last one that could be loaded. It is used while the files are being replaced.
	certificate atomic.Pointer[tls.Certificate]
}

func newTLSSettings(config *Config) *tlsSettings {
	return &tlsSettings{
		base:     cmp.Or(config.TLS, &tls.Config{}).Clone(),
		caFile:   config.CAFile,
		certFile: config.CertFile,
		keyFile:  cmp.Or(config.KeyFile, config.CertFile),
	}
}

func (s *tlsSettings) load() (*tls.Config, error) {
	config := s.base.Clone()
	config.NextProtos = nil
	if s.caFile != "" {
		certificates, err := os.ReadFile(s.caFile)
		if err != nil {
			return nil, err
		}
		config.RootCAs = cmp.Or(config.RootCAs, x509.NewCertPool()).Clone()
		if !config.RootCAs.AppendCertsFromPEM(certificates) {
			return nil, fmt.Errorf("the CA file %q has no PEM certificate", s.caFile)
		}
	}
	if s.certFile != "" {
		if _, err := s.clientCertificate(nil); err != nil {
			return nil, err
		}
		config.GetClientCertificate = s.clientCertificate
	}
	return config, nil
}

func (s *tlsSettings) clientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	certificate, err := tls.LoadX509KeyPair(s.certFile, s.keyFile)
	if err == nil {
		s.certificate.Store(&certificate)
	} else if s.certificate.Load() == nil {
		return nil, fmt.Errorf("certificate %q with key %q: %w", s.certFile, s.keyFile, err)
	}
	return s.certificate.Load(), nil
}

// tlsAdvice returns what to do about a rejected handshake, or "" if err is not one.
func tlsAdvice(err error) string {
	if _, ok := as[*tls.CertificateVerificationError](err); ok {
		return "check the host name, and set CORACLE_CACERT or Config.CAFile to the node's CA"
	}
	if _, ok := as[tls.RecordHeaderError](err); ok {
		return "the port does not use TLS, so use http://"
	}
	// With TLS 1.3, the alert about a client certificate arrives after the request was written. The node has not read
	// that request. Other alerts prove nothing.
	if alert, ok := as[*net.OpError](err); ok && alert.Op == "remote error" {
		for _, reason := range []string{"certificate", "handshake failure", "access denied"} {
			if strings.Contains(alert.Err.Error(), reason) {
				return "set CORACLE_CERT and CORACLE_KEY to a client certificate that the node accepts"
			}
		}
	}
	return ""
}
