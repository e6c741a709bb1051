package coracle

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/credential"
)

const (
	defaultURL     = "http://127.0.0.1:7070"
	defaultTimeout = 30 * time.Second
)

// Config has a client's settings. The zero value connects to http://127.0.0.1:7070 without credentials.
// Files are read when they are first needed, not by [New].
type Config struct {
	// URLs are the base URLs of the nodes or of a load balancer (CORACLE_URL, separated by commas).
	URLs []string
	// Timeout limits each call including its retries, but not a requested wait (CORACLE_TIMEOUT). The default is 30 s.
	Timeout time.Duration

	// Token is an access token (CORACLE_TOKEN). It takes precedence over User, and that over TokenFile.
	Token api.Secret `json:"-"`
	// TokenFile has an access token, and is read again when the server rejects it (CORACLE_TOKEN_FILE).
	TokenFile string
	// User logs in with Password or PasswordFile, and again when the login expires (CORACLE_USER).
	User     string
	Password api.Secret `json:"-"`
	// PasswordFile is read for each login (CORACLE_PASSWORD_FILE).
	PasswordFile string

	// CAFile has the PEM or DER certificates to trust instead of the system's (CORACLE_CACERT).
	CAFile string
	// CertFile and KeyFile are the client certificate and its key for mTLS (CORACLE_CERT, CORACLE_KEY). They are read
	// for each new connection, so they can be rotated.
	CertFile, KeyFile string
	// TLS is the configuration to which the three files are added. It may be nil.
	TLS *tls.Config `json:"-"`

	// DisableCombinedSends gives each send and publish its own request. Otherwise, concurrent ones share requests under
	// load.
	DisableCombinedSends bool

	// InjectHeaders, if set, is called for every request. Use it to pass on the trace context of a tracing library.
	// It is also called for each send or publish that would share a request. That call travels alone if it gets any
	// header other than traceparent, tracestate and baggage.
	InjectHeaders func(ctx context.Context, header http.Header) `json:"-"`
	// Logger receives warnings about failures that no call can return, such as an outage that a worker is waiting
	// out. The default is [slog.Default].
	Logger *slog.Logger `json:"-"`
}

// ConfigFromEnv reads the CORACLE_* environment variables that the command line uses. An empty one counts as unset.
func ConfigFromEnv() (Config, error) {
	config := Config{
		Token:        api.Secret(os.Getenv("CORACLE_TOKEN")),
		TokenFile:    os.Getenv("CORACLE_TOKEN_FILE"),
		User:         os.Getenv("CORACLE_USER"),
		PasswordFile: os.Getenv("CORACLE_PASSWORD_FILE"),
		CAFile:       os.Getenv("CORACLE_CACERT"),
		CertFile:     os.Getenv("CORACLE_CERT"),
		KeyFile:      os.Getenv("CORACLE_KEY"),
	}
	config.chooseCredentials()

	for item := range strings.SplitSeq(os.Getenv("CORACLE_URL"), ",") {
		if item = strings.TrimSpace(item); item != "" {
			config.URLs = append(config.URLs, item)
		}
	}
	if text := os.Getenv("CORACLE_URL"); text != "" && len(config.URLs) == 0 {
		return Config{}, invalid("CORACLE_URL is %q, which has no URL: use one such as %s", text, defaultURL)
	}

	if text := strings.TrimSpace(os.Getenv("CORACLE_TIMEOUT")); text != "" {
		duration := text
		if _, err := strconv.ParseFloat(text, 64); err == nil {
			duration += "s"
		}
		timeout, err := time.ParseDuration(duration)
		if err != nil || timeout <= 0 {
			return Config{}, invalid("CORACLE_TIMEOUT is %q: use a positive duration such as 30s or 1m30s", text)
		}
		config.Timeout = timeout
	}
	return config, nil
}

// chooseCredentials removes the credentials over which others take precedence.
func (c *Config) chooseCredentials() {
	if c.Token != "" {
		c.User, c.Password = "", ""
	}
	if c.Token != "" || c.User != "" {
		c.TokenFile = ""
	}
}

// validate checks the settings and returns the parsed URLs.
func (c *Config) validate() ([]*url.URL, error) {
	c.chooseCredentials()
	switch {
	case c.Timeout < 0:
		return nil, invalid("the timeout is %s: use a positive duration", c.Timeout)
	case c.Token != "" && strings.TrimSpace(string(c.Token)) == "":
		return nil, invalid("the token consists only of white space")
	case c.Token != "" && !credential.IsToken(strings.TrimSpace(string(c.Token))):
		return nil, invalid("the token is not one word of ASCII")
	case c.User != "" && (c.Password == "") == (c.PasswordFile == ""):
		return nil, invalid("the user %q needs either a password or a password file", c.User)
	case c.User == "" && c.Password != "":
		return nil, invalid("a password is set without a user")
	case c.CertFile == "" && c.KeyFile != "":
		return nil, invalid("a key file is set without a certificate file")
	case strings.ContainsAny(strings.Join(c.URLs, ""), "@?#"):
		// No URL is quoted, because a comma in a password splits it over several.
		return nil, invalid("a URL has a user, password, query or fragment: remove it, and set credentials separately")
	}

	texts := c.URLs
	if len(texts) == 0 {
		texts = []string{defaultURL}
	}
	endpoints := make([]*url.URL, len(texts))
	for i, text := range texts {
		var err error
		if endpoints[i], err = parseEndpoint(text); err != nil {
			return nil, err
		}
	}

	c.Timeout = cmp.Or(c.Timeout, defaultTimeout)
	return endpoints, nil
}

func parseEndpoint(text string) (*url.URL, error) {
	full := strings.TrimSpace(text)
	if strings.ContainsAny(full, ", ") {
		return nil, invalid("%q is not one URL: list each separately in Config.URLs, or with commas in CORACLE_URL", text)
	}
	if !strings.Contains(full, "://") {
		full = "http://" + full
	}
	endpoint, err := url.Parse(strings.TrimRight(full, "/"))
	if err != nil || !hasValidHost(endpoint) || (endpoint.Scheme != "http" && endpoint.Scheme != "https") {
		return nil, invalid("%q is not a node's URL: use one such as %s", text, defaultURL)
	}
	return endpoint, nil
}

// hasValidHost catches what url.Parse accepts: a port out of range, an IPv6 address without brackets, and a mistyped
// scheme or a bare port in place of the host, as in "http:/n1:7070" and "7070".
func hasValidHost(endpoint *url.URL) bool {
	port, err := strconv.ParseUint(cmp.Or(endpoint.Port(), "80"), 10, 16)
	host := endpoint.Hostname()
	isScheme := endpoint.Port() == "" && (strings.EqualFold(host, "http") || strings.EqualFold(host, "https"))
	if isScheme || strings.HasSuffix(endpoint.Host, ":") || strings.Trim(host, "0123456789") == "" {
		return false
	}
	return err == nil && port != 0 && strings.Contains(host, ":") == strings.HasPrefix(endpoint.Host, "[")
}

type traceparentKey struct{}

// WithTraceparent returns a context whose calls send the given W3C traceparent header.
func WithTraceparent(ctx context.Context, traceparent string) context.Context {
	return context.WithValue(ctx, traceparentKey{}, traceparent)
}
