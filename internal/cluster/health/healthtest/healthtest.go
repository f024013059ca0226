// Package healthtest provides an example cluster status for each health code, for tests and
// generated documentation.
package healthtest

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Now is the time at which the example statuses were taken.
var Now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

const (
	gib    = 1 << 30
	digest = 0x3f2a91bc00000000
)

// State is an example cluster status.
type State struct {
	Name   string // the health code that Status produces
	Status *ringmodv1.StatusResponse
}

// Healthy returns the status of a healthy cluster of two regions, each with two nodes and a
// gateway.
func Healthy() *ringmodv1.StatusResponse {
	r := &ringmodv1.StatusResponse{
		MemberId: "eu-1", View: &ringmodv1.View{
			Cluster: "ringmod", Spec: &ringmodv1.RingSpec{Partitions: 4093, Replicas: 2}, ViewDigest: digest, ViewSeq: 42,
		},
		Members: []*ringmodv1.MemberStatus{node("eu-1", "eu"), node("eu-2", "eu"), node("us-1", "us"), node("us-2", "us")},
		Regions: []*ringmodv1.RegionStatus{{Region: "eu", Nodes: 2, NodesUp: 2}, {Region: "us", Nodes: 2, NodesUp: 2}},
	}
	for _, m := range r.GetMembers() {
		m.Report.Hosts = []*ringmodv1.HostReport{{Host: "mods.example.org", Upstream: true, State: ringmodv1.HostState_HOST_STATE_OK, Requests: 1200, Rate: 0.5}}
		m.Report.ChecksumDatabases = []*ringmodv1.ChecksumDatabase{{Name: "sum.golang.org", Records: 41000000}}
		m.Report.Gateways = []*ringmodv1.GatewayReport{gateway("gw-eu", "eu"), gateway("gw-us", "us")}
	}
	return r
}

func node(id, region string) *ringmodv1.MemberStatus {
	return &ringmodv1.MemberStatus{
		Member: &ringmodv1.Member{
			Id: id, Region: region, Role: ringmodv1.Role_ROLE_NODE, State: ringmodv1.MemberState_MEMBER_STATE_ACTIVE, GrpcAddress: id + ".example.com:8082", SpecHash: 7,
		},
		Up: true, Rtt: durationpb.New(time.Millisecond), Since: durationpb.New(50 * time.Hour),
		Report: &ringmodv1.MemberReport{
			Version: "v0.3.1", Uptime: durationpb.New(50 * time.Hour), DiskLimit: 100 * gib, DiskConfigured: 100 * gib, DiskUsed: 12 * gib, DiskFree: 88 * gib,
			Objects: 120034, ViewDigest: digest, ViewSeq: 42, Replicas: 2, Clock: timestamppb.New(Now.Add(-20 * time.Millisecond)),
			Certificates: []*ringmodv1.CertificateStatus{certificate("member", "/etc/ringmod/node-"+id+".pem", 300), certificate("authority", "/etc/ringmod/ca.pem", 3000)},
		},
	}
}

func gateway(id, region string) *ringmodv1.GatewayReport {
	return &ringmodv1.GatewayReport{
		Id: id, Region: region, Version: "v0.3.1", Follows: true, Nodes: 4, Requests: 5000, Clock: timestamppb.New(Now.Add(-4 * time.Second)), Age: durationpb.New(4 * time.Second),
		Certificates: []*ringmodv1.CertificateStatus{certificate("member", "/etc/ringmod/gateway-"+id+".pem", 300), certificate("https", "/etc/ringmod/https.pem", 80)},
	}
}

func certificate(use, file string, days int) *ringmodv1.CertificateStatus {
	return &ringmodv1.CertificateStatus{Use: use, File: file, NotAfter: timestamppb.New(Now.AddDate(0, 0, days))}
}

// down marks members as down for the given time, and sets the numbers of under-replicated and
// unavailable partitions in their region.
func down(r *ringmodv1.StatusResponse, since time.Duration, underReplicated, unavailable uint32, ids ...string) {
	for _, id := range ids {
		m := find(r, id)
		m.Up, m.Since, m.Rtt, m.Report = false, durationpb.New(since), nil, nil
		for _, g := range r.GetRegions() {
			if g.GetRegion() == m.GetMember().GetRegion() {
				g.NodesUp--
				g.PartitionsBelowReplicas, g.PartitionsUnavailable = underReplicated, unavailable
			}
		}
	}
}

// join adds a third node to region eu.
func join(r *ringmodv1.StatusResponse) *ringmodv1.MemberStatus {
	m := node("eu-3", "eu")
	r.Members = append(r.Members[:2:2], append([]*ringmodv1.MemberStatus{m}, r.GetMembers()[2:]...)...)
	r.GetRegions()[0].Nodes++
	r.GetRegions()[0].NodesUp++
	return m
}

func find(r *ringmodv1.StatusResponse, id string) *ringmodv1.MemberStatus {
	for _, m := range r.GetMembers() {
		if m.GetMember().GetId() == id {
			return m
		}
	}
	panic("no member " + id)
}

func reports(r *ringmodv1.StatusResponse) (all []*ringmodv1.MemberReport) {
	for _, m := range r.GetMembers() {
		all = append(all, m.GetReport())
	}
	return all
}

// States returns one example status for each health code, in the order of health.Codes.
func States() []State {
	var all []State
	for _, p := range problems {
		r := Healthy()
		p.apply(r)
		all = append(all, State{p.code, r})
	}
	return all
}
