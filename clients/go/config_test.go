package coracle_test

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	coracle "coracle.invalid/client"
)

func TestBlankOrMalformedSettingsAreNotMisread(t *testing.T) {
	for _, url := range []string{"http://a/,http://b", "http://a/ http://b", "::1", "a:70700", "a:0", "http:/n1:7070", "https//n1", "7070"} {
		t.Run(url, func(t *testing.T) {
			expect(t, errorOf(coracle.New(coracle.Config{URLs: []string{url}})), coracle.ErrInvalid)
		})
	}
	t.Run("only commas", func(t *testing.T) {
		t.Setenv("CORACLE_URL", " ,")
		expect(t, errorOf(coracle.ConfigFromEnv()), coracle.ErrInvalid)
	})
	t.Run("blank token", func(t *testing.T) {
		expect(t, errorOf(coracle.New(coracle.Config{Token: " \n"})), coracle.ErrInvalid)
	})
	t.Run("blank token file", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "token")
		expect(t, os.WriteFile(file, []byte(" \r\n"), 0o600))
		ctx, client := connectTo(t, coracle.Config{URLs: []string{node.URL}, TokenFile: file})
		expect(t, errorOf(client.Counter("c").Get(ctx)), coracle.ErrInvalid)
	})
	t.Run("spaces around a URL", func(t *testing.T) {
		ctx, client := connectTo(t, coracle.Config{URLs: []string{node.URL + "/ "}})
		expect(t, errorOf(client.Counter("c").Get(ctx)))
	})
	t.Run("the longest timeout", func(t *testing.T) {
		ctx, client := connectTo(t, coracle.Config{URLs: []string{node.URL}, Timeout: math.MaxInt64})
		expect(t, must(client.Lock("patient").Acquire(ctx)).Release(ctx))
	})
}
