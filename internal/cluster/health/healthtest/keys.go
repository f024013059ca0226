package healthtest

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// SetKeys replaces the keys of the given nodes and gateways, or of all if there are no ids.
//
// Each character of authorities is a trusted authority: a digit is that generation of a cluster key,
// and a letter is a CA. Each character of gossip is a gossip key. In both, the first is in use. A
// key's ID is its character, repeated eight times.
func SetKeys(r *ringmodv1.StatusResponse, authorities, gossip string, ids ...string) {
	selected := func(id string) bool { return len(ids) == 0 || slices.Contains(ids, id) }
	for _, m := range r.GetMembers() {
		if selected(m.GetMember().GetId()) {
			m.Report.Certificates, m.Report.Keys = keyCertificates(authorities), &ringmodv1.KeyStatus{}
			for _, c := range gossip {
				m.Report.Keys.GossipKeys = append(m.Report.Keys.GossipKeys, strings.Repeat(string(c), 8))
			}
		}
		for _, g := range m.GetReport().GetGateways() {
			if selected(g.GetId()) {
				g.Certificates, g.Keys = keyCertificates(authorities), &ringmodv1.KeyStatus{}
			}
		}
	}
}

// keyCertificates returns a member certificate that is due for renewal, followed by the authorities.
func keyCertificates(authorities string) []*ringmodv1.CertificateStatus {
	if authorities == "" {
		return nil
	}
	const file = "/etc/ringmod/node.key"
	all := []*ringmodv1.CertificateStatus{{
		Use: "member", File: file, NotBefore: timestamppb.New(Now.Add(-48 * time.Hour)), NotAfter: timestamppb.New(Now.Add(24 * time.Hour)),
	}}
	for i, c := range authorities {
		cert := certificate("authority", file, 3000)
		cert.Id, cert.InUse = strings.Repeat(string(c), 8), i == 0
		if '0' <= c && c <= '9' {
			cert.Generation = uint32(c - '0')
		}
		all = append(all, cert)
	}
	return all
}

// Certificates returns the certificates of all nodes and gateways.
func Certificates(r *ringmodv1.StatusResponse) (all []*ringmodv1.CertificateStatus) {
	for _, report := range reports(r) {
		all = append(all, report.GetCertificates()...)
		for _, g := range report.GetGateways() {
			all = append(all, g.GetCertificates()...)
		}
	}
	return all
}
