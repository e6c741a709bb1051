package coracle

import (
	"context"
	"os"
	"strings"
	"sync/atomic"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// credentials are the source of the client's bearer tokens. Secrets are behind pointers, which fmt does not follow.
type credentials struct {
	tokenFile, user, passwordFile string
	password                      *api.Secret
	current                       atomic.Pointer[string]
	// refreshing is a lock that can be abandoned. It makes concurrent calls share one login.
	refreshing chan struct{}
}

// newCredentials returns nil for an anonymous client.
func newCredentials(config *Config) *credentials {
	if config.Token == "" && config.TokenFile == "" && config.User == "" {
		return nil
	}
	c := &credentials{
		tokenFile:    config.TokenFile,
		user:         config.User,
		passwordFile: config.PasswordFile,
		password:     &config.Password,
		refreshing:   make(chan struct{}, 1),
	}
	c.current.Store(api.Ptr(strings.TrimSpace(string(config.Token))))
	return c
}

// isRenewable reports whether a rejected token can be replaced.
func (c *credentials) isRenewable() bool { return c != nil && (c.tokenFile != "" || c.user != "") }

// token returns the current token. If there is none or it is the rejected one, it reads the file or logs in.
func (t *transport) token(ctx context.Context, route *route, rejected string) (string, *failure) {
	c := t.credentials
	if token := *c.current.Load(); token != rejected || !c.isRenewable() {
		return token, nil
	}
	select {
	case c.refreshing <- struct{}{}:
		defer func() { <-c.refreshing }()
	case <-ctx.Done():
		return "", connectionFailure(ctx, route, wire.New("POST", "/v1/auth/login"), ctx.Err(), false)
	}
	if token := *c.current.Load(); token != rejected {
		return token, nil
	}
	if c.user != "" {
		return t.logIn(ctx, route)
	}
	token, failed := readSecret("token", c.tokenFile)
	if token = strings.TrimSpace(token); failed == nil && (token == "" || !wire.IsPrintable(token)) {
		failed = &failure{err: invalid("the token file %q must have one token and nothing else", c.tokenFile)}
	}
	if failed != nil && rejected != "" {
		// The file may be in the middle of a rotation. The server's rejection is the more useful error.
		return rejected, nil
	}
	if failed == nil {
		c.current.Store(&token)
	}
	return token, failed
}

func (t *transport) logIn(ctx context.Context, route *route) (string, *failure) {
	c := t.credentials
	password := *c.password
	if c.passwordFile != "" {
		text, failed := readSecret("password", c.passwordFile)
		if failed != nil {
			return "", failed
		}
		password = api.Secret(text)
	}
	request := wire.New("POST", "/v1/auth/login").Anonymous().JSON(api.Login{User: c.user, Password: password})
	if request.Err != nil {
		return "", &failure{err: invalid("%v", request.Err)}
	}
	response, failed := t.exchange(ctx, route, request, "", attemptTimeout)
	if failed != nil && ctx.Err() != nil {
		failed = connectionFailure(ctx, route, request, ctx.Err(), false)
	}
	if failed != nil {
		// The call that needed the login has not been sent.
		failed.err.setUnknown(false)
		return "", failed
	}
	login, err := decoded[api.LoggedIn](response, nil)
	if err != nil || login.Token == "" {
		return "", &failure{err: &ProtocolError{newBase(ErrProtocol, err, "the login at %s returned no token", route.base)}}
	}
	c.current.Store(api.Ptr(string(login.Token)))
	return string(login.Token), nil
}

// readSecret returns a file's text without a byte-order mark and a final line break.
func readSecret(kind, path string) (string, *failure) {
	content, err := os.ReadFile(path)
	if err != nil {
		return "", &failure{err: &InvalidError{newBase(ErrInvalid, err, "the %s file cannot be read", kind)}}
	}
	secret := strings.TrimRight(strings.TrimPrefix(string(content), "\ufeff"), "\r\n")
	if secret == "" {
		return "", &failure{err: invalid("the %s file %q is empty", kind, path)}
	}
	return secret, nil
}
