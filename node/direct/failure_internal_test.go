package direct

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/sys/command"
)

func TestRefusalMeansNotFoundOnlyIfAPublicRepositorysPageIsMissing(t *testing.T) {
	t.Parallel()
	for _, reason := range []cacheapi.Reason{cacheapi.Denied, cacheapi.Busy, cacheapi.Broken, cacheapi.Slow} {
		for status, missing := range map[int]bool{200: false, 401: false, 403: false, 404: true, 410: true, 429: false, 500: false} {
			for _, obstacle := range []string{"", "private", "unambiguous", "listed", "ssh", "page error"} {
				r := request{Direct: &Direct{log: slog.New(slog.DiscardHandler), cfg: Config{Dir: "/data"}}, access: &access{private: obstacle == "private"}}
				r.cfg.Status = func(context.Context, string) (int, error) {
					if obstacle == "page error" {
						return status, io.ErrUnexpectedEOF
					}
					return status, nil
				}
				failure := &hostError{verdict: verdict{reason: reason, ambiguous: obstacle != "unambiguous"}, fetching: obstacle == "listed", url: "https://git.test/m"}
				if obstacle == "ssh" {
					failure.url = "ssh://git.test/m"
				}
				want := reason
				if reason == cacheapi.Denied && missing && obstacle == "" {
					want = cacheapi.NotFound
				}
				if got := cacheapi.ReasonOf(r.explain(t.Context(), failure)); got != want || failure.reason != reason {
					t.Errorf("%v, page %d, %q: got %v, and the shared failure has %v", reason, status, obstacle, got, failure.reason)
				}
			}
		}
	}
}

func TestRepositoryThatWasListedOrMayBeHiddenIsNotAbsent(t *testing.T) {
	t.Parallel()
	for _, reason := range []cacheapi.Reason{cacheapi.NotFound, cacheapi.Gone} {
		plain, ambiguous := verdict{reason: reason}, verdict{reason: reason, ambiguous: true}
		for name, tt := range map[string]struct {
			failure         hostError
			password        string
			public, private cacheapi.Reason
		}{
			"anonymous":   {hostError{verdict: ambiguous}, "", reason, reason},
			"password":    {hostError{verdict: ambiguous}, "secret", reason, cacheapi.Denied},
			"netrc":       {hostError{verdict: ambiguous, hasLogin: true}, "", reason, cacheapi.Denied},
			"SSH":         {hostError{verdict: ambiguous, output: overSSH}, "", reason, cacheapi.Denied},
			"unambiguous": {hostError{verdict: plain}, "secret", reason, reason},
			"listed":      {hostError{verdict: plain, fetching: true}, "", cacheapi.Broken, cacheapi.Broken},
		} {
			for private, want := range map[bool]cacheapi.Reason{false: tt.public, true: tt.private} {
				r := request{Direct: &Direct{log: slog.New(slog.DiscardHandler), cfg: Config{Dir: "/data"}}, access: &access{private: private}}
				r.entry.Password = tt.password
				if got := cacheapi.ReasonOf(r.explain(t.Context(), &tt.failure)); got != want {
					t.Errorf("%v, %s, private = %v: got %v, want %v", reason, name, private, got, want)
				}
			}
		}
	}
}

func TestLocalFailureMeansNotFoundOnlyForAnInvalidModule(t *testing.T) {
	t.Parallel()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	r := request{Direct: &Direct{log: slog.New(slog.DiscardHandler), cfg: Config{Dir: "/data"}}, access: &access{}}
	for err, want := range map[error]bool{modpack.ErrInvalid: true, command.ErrStalled: false, os.ErrNotExist: false, errors.New("404 Not Found"): false} {
		if got := r.explain(t.Context(), err); cacheapi.ReasonOf(got).Absent() != want || isAbsent(err) != want {
			t.Errorf("%v: got %v", err, got)
		}
		if got := r.explain(canceled, err); cacheapi.ReasonOf(got) != cacheapi.Slow {
			t.Errorf("%v after a cancellation: got %v", err, got)
		}
	}
	for output, want := range map[string]bool{
		"go.mod is missing module path": true, "unknown revision v1.0.0": false, "signal: killed": false,
		"invalid module version: git log in /data/vcs/" + strings.Repeat("0", 64) + ": exit status 128": false,
	} {
		if got := isVerdictOfGo(output); got != want {
			t.Errorf("%q rules out the version: %v", output, got)
		}
	}
}

func TestOnlyFourStatusCodesShowThatAPageIsMissing(t *testing.T) {
	t.Parallel()
	for status := 300; status < 600; status++ {
		failure, want := &hostError{verdict: verdictOfStatus(status)}, slices.Contains([]int{400, 404, 410, 451}, status)
		if lacksTags(page{}, failure) != want || failure.isMissingRepository() != want {
			t.Errorf("%d: got %v", status, failure.reason)
		}
		failure.rejected = true
		if failure.isMissingRepository() {
			t.Errorf("%d for rejected credentials counts as missing", status)
		}
	}
	if lacksTags(page{}, io.ErrUnexpectedEOF) {
		t.Error("an unreadable page counts as one without tags")
	}
}
