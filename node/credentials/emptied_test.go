package credentials_test

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/node/credentials"
)

func TestEmptiedFileKeepsItsEntriesUnlessItIsAnEmptyMapping(t *testing.T) {
	t.Parallel()
	for text, kept := range map[string]bool{"": true, "\n": true, "# generated\n---\n": true, "{}\n": false} {
		synctest.Test(t, func(t *testing.T) {
			file := write(t, filepath.Join(t.TempDir(), "c.yaml"), "git.example.com: {token: hunter2}")
			c, err := credentials.Open(credentials.Config{File: file, Private: private})
			if err != nil {
				t.Fatal(err)
			}
			write(t, file, text)
			time.Sleep(time.Minute)
			c.For(t.Context(), "git.example.com/a") // starts the reload
			synctest.Wait()
			if _, ok := c.For(t.Context(), "git.example.com/a"); ok != kept {
				t.Errorf("after %q: the entry exists: %v, want %v", text, ok, kept)
			}
		})
	}
}
