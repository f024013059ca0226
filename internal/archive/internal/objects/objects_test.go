package objects

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestBearerRenewsItsTokenAndOutlastsAnOutageOfTheIssuer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var issued atomic.Int32
		var down atomic.Bool
		b := &Bearer{Fetch: func(context.Context) (string, time.Time, error) {
			if down.Load() {
				return "", time.Time{}, fs.ErrNotExist
			}
			return fmt.Sprint(issued.Add(1)), time.Now().Add(time.Hour), nil
		}}
		want := func(when, token string) *http.Request {
			t.Helper()
			req := httptest.NewRequest(http.MethodGet, "/", nil)
			err := b.Authorize(req)
			if got := req.Header.Get("Authorization"); token != "" && (err != nil || got != "Bearer "+token) || token == "" && (err == nil || errors.Is(err, fs.ErrNotExist)) {
				t.Errorf("%s: got %q, %v, want token %q", when, got, err, token)
			}
			return req
		}
		first := want("at first", "1")
		time.Sleep(50 * time.Minute)
		want("while valid", "1")
		b.Rejected(first)
		want("after a rejection", "2")
		time.Sleep(time.Minute)
		b.Rejected(first)
		want("after a late rejection of the old token", "2")
		down.Store(true)
		time.Sleep(58 * time.Minute)
		want("while the issuer is down", "2")
		time.Sleep(2 * time.Minute)
		want("after expiry", "")
		down.Store(false)
		time.Sleep(renewInterval)
		want("after the outage", "3")
	})
}

func TestPagesEndOnlyWithAnEmptyTokenOrAnError(t *testing.T) {
	t.Parallel()
	type response struct {
		key, next string
		err       error
	}
	throttled := response{err: &Error{Kind: Throttled}}
	for name, row := range map[string]struct {
		responses []response
		want      []string
	}{
		"empty pages":      {[]response{{next: "1"}, {key: "a", next: "2"}, {next: "3"}, {key: "b"}}, []string{"a", "b"}},
		"brief throttling": {[]response{{key: "a", next: "1"}, throttled, throttled, {key: "b"}}, []string{"a", "b"}},
		"long throttling":  {[]response{{key: "a", next: "1"}, throttled, throttled, throttled, throttled}, []string{"a", "error"}},
		"repeated token":   {[]response{{key: "a", next: "1"}, {key: "a", next: "1"}}, []string{"a", "error"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var got []string
			for attrs, err := range Pages(t.Context(), func(string) (page []Attrs, _ string, _ error) {
				r := row.responses[0]
				if row.responses = row.responses[1:]; r.key != "" {
					page = []Attrs{{Key: r.key}}
				}
				return page, r.next, r.err
			}) {
				if err != nil {
					attrs.Key = "error"
				}
				got = append(got, attrs.Key)
			}
			if !slices.Equal(got, row.want) {
				t.Errorf("%s: got %q, want %q", name, got, row.want)
			}
		})
	}
}
