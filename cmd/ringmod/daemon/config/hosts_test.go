package config

import (
	"maps"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/source/hostlimit"
)

func TestHostLimitsCombineTheEntriesOfAHost(t *testing.T) {
	t.Parallel()
	o := Options{HostLimits: []string{"Git.example.com=200", "git.example.com=0.5/s", "127.0.0.1:9000=8", "[::1]=3/s"}}
	want := map[string]hostlimit.Limits{"git.example.com": {Rate: 0.5, AtOnce: 200}, "127.0.0.1:9000": {AtOnce: 8}, "::1": {Rate: 3}}
	if err := o.checkHostLimits(); err != nil || !maps.Equal(o.LimitsByHost, want) || o.MaxFills() < 200 {
		t.Errorf("got %v with %d fills, %v, want %v", o.LimitsByHost, o.MaxFills(), err, want)
	}
}

func TestInvalidHostLimitsAreRejectedWithoutTheirPassword(t *testing.T) {
	t.Parallel()
	for _, entries := range []string{"8", "a", "=8", "a=", "a=0", "a=1.5", "a=10001", "a=NaN/s", "a=-1/s", "a=5/m", "*.a=1", "a/b=1", "a=1 A=2", "https://u:secret@a=1"} {
		o := Options{HostLimits: strings.Fields(entries)}
		if err := o.checkHostLimits(); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v", entries, err)
		}
	}
}

func FuzzAddHostLimit(f *testing.F) {
	f.Add("git.example.com=32")
	f.Add("[::1]:80=1e3/s")
	f.Fuzz(func(t *testing.T, entry string) {
		all := map[string]hostlimit.Limits{}
		if err := addHostLimit(all, entry); (err == nil) != (len(all) == 1) {
			t.Fatalf("got %v, %v", all, err)
		}
		for host, limits := range all {
			if host == "" || (limits.Rate > 0) == (limits.AtOnce > 0) {
				t.Errorf("got %v, want one limit of a host", all)
			}
		}
	})
}

func TestOnlyAnUnsetHostRateCountsAsTheDefault(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		options Options
		want    float64
	}{
		{Options{HostRate: hostlimit.DefaultRate}, 0},
		{Options{HostRate: hostlimit.DefaultRate, IsHostRateSet: true}, hostlimit.DefaultRate},
		{Options{HostRate: 30}, 30},
	} {
		if got := tt.options.ExplicitHostRate(); got != tt.want {
			t.Errorf("rate %g, set %t: got %g, want %g", tt.options.HostRate, tt.options.IsHostRateSet, got, tt.want)
		}
	}
}
