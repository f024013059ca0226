package access_test

import (
	"errors"
	"testing"

	"github.com/ringmod/ringmod/internal/auth/access"
	"github.com/ringmod/ringmod/internal/config/secret"
)

func TestVetWarnsIfAnonymousAccessCoversPrivateModules(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		anonymous, private string
		want               int
	}{
		{"*", "git.corp.test", 1},
		{"*", "*", 1},
		{"git.corp.test/open", "git.corp.test", 1},
		{"*,!git.corp.test/team", "git.corp.test", 1},
		{"*,!git.corp.test", "*.corp.test", 1},
		{"*,!git.corp.test", "git.corp.test,github.com/acme", 1},
		{"*,!git.corp.test/lib/*", "git.corp.test/lib", 1},
		{"git.*", "*.corp.test/team", 1},
		{"github.com/*/tools", "github.com/acme", 1},
		{"*", "", 0},
		{"*", "none", 0},
		{"*,!git.corp.test", "git.corp.test/team,git.corp.test", 0},
		{"*,!git.corp.test/*", "git.corp.test", 0},
		{"*,!*.corp.test", "git.corp.test,*.corp.test", 0},
		{"github.com,golang.org", "git.corp.test", 0},
		{"github.com/acme-oss", "github.com/acme", 0},
	} {
		if got, err := access.Vet([]byte("ci "+ciToken+" *\nanyone - "+tt.anonymous), tt.private); err != nil || len(got) != tt.want {
			t.Errorf("%+v: got %q, %v", tt, got, err)
		}
	}
}

func TestVetRefusesPlaceholdersButStillWarns(t *testing.T) {
	t.Parallel()
	if got, err := access.Vet([]byte("ci "+hash("\n")+" *\nanyone - *"), "git.corp.test"); !errors.Is(err, secret.ErrPlaceholder) || len(got) != 1 {
		t.Errorf("got %q, %v", got, err)
	}
}
