package member

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestMemberKeepsALimitedNumberOfValidGatewayReportsForAMinute(t *testing.T) {
	t.Parallel()
	inBubble(t, func(w *world) {
		t := w.t
		m := w.startAll(1)[0]
		s := &service{m: m.Membership}
		report := func(r *ringmodv1.GatewayReport) codes.Code {
			_, err := s.ReportGateway(t.Context(), &ringmodv1.ReportGatewayRequest{Report: r})
			return status.Code(err)
		}
		for _, r := range []*ringmodv1.GatewayReport{
			{Id: "g2"},
			{Id: "g1", Host: "b", Address: ":8080"}, // same ID as the next gateway, as when they share a certificate
			{Id: "g1", Host: "a", Address: ":8080", Requests: 1},
			{Id: "g1", Host: "a", Address: ":8080", Requests: 2, LastError: "two\nlines"},
		} {
			if got := report(r); got != codes.OK {
				t.Errorf("%v: got %v", r, got)
			}
		}
		for _, r := range []*ringmodv1.GatewayReport{nil, {}, {Id: "a b"}, {Id: strings.Repeat("g", 100)}} {
			if got := report(r); got != codes.InvalidArgument {
				t.Errorf("%v: got %v, want InvalidArgument", r, got)
			}
		}
		time.Sleep(30 * time.Second)
		report(&ringmodv1.GatewayReport{Id: "g2"})
		check := func(want ...string) {
			t.Helper()
			var got []string
			for _, r := range m.Gateways() {
				got = append(got, fmt.Sprint(r.GetId(), r.GetHost(), r.GetRequests(), r.GetLastError(), r.GetAge().AsDuration()))
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		check("g1a2two lines30s", "g1b030s", "g200s")
		time.Sleep(30 * time.Second)
		check("g2030s")
		time.Sleep(30 * time.Second)
		check()
		for i := range maxGateways {
			report(&ringmodv1.GatewayReport{Id: fmt.Sprint("g", i)})
		}
		if one, more := report(&ringmodv1.GatewayReport{Id: "g0"}), report(&ringmodv1.GatewayReport{Id: "more"}); one != codes.OK || more != codes.ResourceExhausted {
			t.Errorf("at the limit, known gateway: %v, new gateway: %v", one, more)
		}
	})
}

func TestRelayedTokensSettingsAndFailuresAreBoundedAndPrintable(t *testing.T) {
	t.Parallel()
	report := func(text string, count int) *ringmodv1.GatewayReport {
		failures := slices.Repeat([]*ringmodv1.LoadFailure{{Name: text, Error: text}}, count)
		return &ringmodv1.GatewayReport{
			Tokens:         &ringmodv1.TokensStatus{Digest: text, Error: text, Issuers: failures},
			Settings:       &ringmodv1.SettingsSummary{Error: text, Current: make([]uint64, count), Keys: make([]uint64, count), Intended: true},
			ReloadFailures: failures,
		}
	}
	var reports gatewayReports
	reports.add(report("two\nlines", maxListed+1))
	if got, want := reports.all[gatewayKey{}].report, report("two lines", maxListed); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
