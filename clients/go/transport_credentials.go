package coracle

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/credential"
	"coracle.invalid/client/internal/wire"
)

// loginPause is how long a password that is no longer valid is not sent again. Wrong passwords throttle a user's logins.
const loginPause = 30 * time.Second

// credentials are the source of the client's bearer tokens. Secrets are behind pointers, which fmt does not follow.
type credentials struct {
	tokenFile, user, passwordFile string
	password                      *api.Secret
	current                       atomic.Pointer[string]
	// refreshing is a lock that can be abandoned. It makes concurrent calls share one login.
	refreshing chan struct{}
	// rejected is the last login, if it was rejected. Like password, it is guarded by refreshing.
	rejected *rejectedLogin
}

type rejectedLogin struct {
	password api.Secret
	at       time.Time
	problem  ProblemError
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
		password:     new(config.Password),
		refreshing:   make(chan struct{}, 1),
	}
	c.current.Store(new(strings.TrimSpace(string(config.Token))))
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

	token, err := credential.ReadToken(c.tokenFile)
	if err != nil && rejected != "" {
		// The file may be in the middle of a rotation. The server's rejection is the more useful error.
		return rejected, nil
	} else if err != nil {
		return "", unusableFile(err)
	}
	c.current.Store(&token)
	return token, nil
}

func (t *transport) logIn(ctx context.Context, route *route) (string, *failure) {
	c := t.credentials
	if c.passwordFile != "" {
		// The previous password stays in use if the file is being replaced, or was a pipe.
		if text, err := credential.ReadPassword(c.passwordFile); err == nil {
			*c.password = api.Secret(text)
		} else if *c.password == "" {
			return "", unusableFile(err)
		}
	}

	password := *c.password
	if last := c.rejected; last != nil && last.password == password && time.Since(last.at) < loginPause {
		return "", &failure{err: new(last.problem)}
	}

	request := wire.New("POST", "/v1/auth/login").Anonymous().JSON(api.Login{User: c.user, Password: password})
	if request.Err != nil {
		return "", &failure{err: invalid("%v", request.Err)}
	}
	response, failed := t.exchange(ctx, route, request, "", attemptTimeout, time.Time{})
	if failed != nil && ctx.Err() != nil {
		failed = connectionFailure(ctx, route, request, ctx.Err(), false)
	}
	if failed != nil {
		// The call that needed the login has not been sent.
		failed.err.setUnknown(false)
		if problem, ok := failed.err.(*ProblemError); ok && problem.Code == ErrUnauthenticated && t.rotation.wasAccepted.Load() {
			c.rejected = &rejectedLogin{password, time.Now(), *problem}
		}
		return "", failed
	}

	login, err := decoded[api.LoggedIn](response, nil)
	if err != nil || login.Token == "" {
		return "", &failure{err: &ProtocolError{newBase(ErrProtocol, err, "the login at %s returned no token", route.base)}}
	}
	c.current.Store(new(string(login.Token)))
	return string(login.Token), nil
}

func unusableFile(err error) *failure {
	return &failure{err: &InvalidError{newBase(ErrInvalid, err, "the credentials cannot be loaded")}}
}
