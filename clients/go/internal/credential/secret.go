// Package credential reads token, password, certificate and key files by the same rules as the command line.
//
// No error contains a secret, even if the secret was given in place of its file's path.
package credential

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"
)

const maxSecretBytes = 16 << 10

var pathPrefix = regexp.MustCompile(`^([/.~\\]|[A-Za-z]:[/\\])`)

// ReadPassword returns the only line of a file that is not blank, including its spaces.
func ReadPassword(path string) (string, error) {
	password, err := readLine(path)
	return password, secretError("password", path, err)
}

// ReadToken returns the only line of a file, trimmed.
func ReadToken(path string) (string, error) {
	token, err := readLine(path)
	if token = strings.TrimSpace(token); err == nil && !IsToken(token) {
		token, err = "", errors.New("it is not one word of ASCII")
	}
	return token, secretError("token", path, err)
}

// IsToken reports whether text is printable ASCII without spaces.
func IsToken(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

func readLine(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()

	content, err := io.ReadAll(io.LimitReader(file, maxSecretBytes+1))
	text := strings.TrimLeft(string(content), "\ufeff")
	switch {
	case err != nil:
		return "", err
	case len(content) > maxSecretBytes:
		return "", errors.New("it is longer than 16 KiB")
	case !utf8.ValidString(text) || strings.Contains(text, "\x00"):
		return "", errors.New("it is not UTF-8")
	}

	lines := strings.FieldsFunc(text, func(r rune) bool { return r == '\r' || r == '\n' })
	var found string
	for _, line := range lines {
		// A password can consist of spaces, if the file has nothing else.
		if len(lines) > 1 && strings.TrimSpace(line) == "" {
			continue
		}
		if found != "" {
			return "", errors.New("it has more than one line")
		}
		found = line
	}

	if found == "" {
		return "", errors.New("it is empty")
	}
	return found, nil
}

func secretError(kind, path string, err error) error {
	if err == nil {
		return nil
	}
	if _, missing := os.Stat(path); isPEM(path) || missing != nil && !pathPrefix.MatchString(path) {
		return fmt.Errorf("the %s file is not usable (its name is not shown, because it may be the %[1]s itself): %w",
			kind, withoutPath(err))
	}
	return fmt.Errorf("the %s file %q is not usable: %w", kind, path, withoutPath(err))
}

func withoutPath(err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return failed.Err
	}
	return err
}
