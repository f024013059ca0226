package sim

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/gateway/api"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// pageSize exceeds the number of entries in any answer.
const pageSize = 1000

// allVersions returns the versions that plans with queries use.
func allVersions() []module.Version { return slices.Concat(libraryFamily.all(), appFamily.all()) }

// queryKinds returns the queries that a member answers.
func queryKinds(m *machine) []queryKind {
	if m.isNode() {
		return []queryKind{vulnsInUse, vulnsGiven, usesQuery, listInUse}
	}
	return []queryKind{vulnsInUse, vulnsGiven, usesQuery, listInUse, rulesCheck}
}

// query sends a query to a node's gRPC services or to a gateway's API. Only usesQuery uses the
// module path.
func (w *World) query(m *machine, a *answer, path string) {
	a.member, a.versions, a.from = m.id, allVersions(), time.Now()
	var given []*ringmodv1.ModuleVersion
	for _, v := range a.versions {
		given = append(given, &ringmodv1.ModuleVersion{Path: v.Path, Version: v.Version})
	}
	switch a.kind {
	case vulnsInUse:
		w.queryVulns(m, a, nil)
	case vulnsGiven:
		w.queryVulns(m, a, given)
	case usesQuery:
		w.queryUses(m, a, path)
	case listInUse:
		w.queryList(m, a)
	case rulesCheck:
		resp := &ringmodv1.CheckRulesResponse{}
		w.send(m, a, queryCall{route: "rules/check", body: &ringmodv1.CheckRulesRequest{Versions: given}, resp: resp})
		a.checked = resp.GetDatabase().GetChecked().AsTime()
		for _, d := range resp.GetDecisions() {
			if d.GetDenied() {
				a.add(d.GetModule(), d.GetVersion(), factDenied, "")
			}
		}
	}
	a.to = time.Now()
}

func (w *World) queryVulns(m *machine, a *answer, given []*ringmodv1.ModuleVersion) {
	resp := &ringmodv1.VulnsResponse{}
	c := queryCall{
		method: ringmodv1.ImpactService_Vulns_FullMethodName, req: &ringmodv1.VulnsRequest{Versions: given, PageSize: pageSize},
		route: fmt.Sprint("vulns?page_size=", pageSize), resp: resp,
	}
	if given != nil {
		c.body = &ringmodv1.VulnsRequest{Versions: given}
	}
	w.send(m, a, c)
	a.checked = resp.GetDatabase().GetChecked().AsTime()
	for _, f := range resp.GetFindings() {
		a.add(f.GetModule(), f.GetVersion(), factFinding, f.GetId())
		for _, r := range f.GetReaders() {
			a.add(f.GetModule(), f.GetVersion(), factReader, r.GetName())
		}
	}
}

func (w *World) queryUses(m *machine, a *answer, path string) {
	a.versions = slices.DeleteFunc(a.versions, func(v module.Version) bool { return v.Path != path })
	resp := &ringmodv1.UsesResponse{}
	w.send(m, a, queryCall{
		method: ringmodv1.ImpactService_Uses_FullMethodName, req: &ringmodv1.UsesRequest{Module: path, AllVersions: true, PageSize: pageSize},
		route: fmt.Sprintf("uses?module=%s&all_versions=true&page_size=%d", path, pageSize), resp: resp,
	})
	for _, r := range resp.GetRequirements() {
		a.add(r.GetRequires().GetPath(), r.GetRequires().GetVersion(), factDependent, r.GetBy().GetPath()+"@"+r.GetBy().GetVersion())
	}
	for _, r := range resp.GetReaders() {
		a.add(path, r.GetVersion(), factReader, r.GetReader().GetName())
	}
}

func (w *World) queryList(m *machine, a *answer) {
	resp := &ringmodv1.ListVersionsResponse{}
	w.send(m, a, queryCall{
		method: ringmodv1.InventoryService_ListVersions_FullMethodName, req: &ringmodv1.ListVersionsRequest{InUse: true, Readers: true, PageSize: pageSize},
		route: fmt.Sprint("versions?in_use=true&readers=true&page_size=", pageSize), resp: resp,
	})
	for _, v := range resp.GetVersions() {
		a.add(v.GetModule(), v.GetVersion(), factInUse, "")
		for _, r := range v.GetReaders() {
			a.add(v.GetModule(), v.GetVersion(), factReader, r.GetName())
		}
	}
}

// queryCall is a query in the forms that a node and a gateway accept.
type queryCall struct {
	method string
	req    proto.Message

	route string
	body  proto.Message // nil for a GET request

	resp interface {
		proto.Message
		coverage.Response
	}
}

// send fills in c.resp, and the error and coverage of a.
func (w *World) send(m *machine, a *answer, c queryCall) {
	if m.isNode() {
		a.err = w.connect(m, func(ctx context.Context, conn grpc.ClientConnInterface) error {
			return conn.Invoke(ctx, c.method, c.req, c.resp)
		})
	} else {
		a.err = w.sendToAPI(m, c)
	}
	a.partial, a.gaps = c.resp.GetCoverage().GetPartial(), c.resp.GetCoverage().GetGaps()
}

func (w *World) sendToAPI(gw *machine, c queryCall) (err error) {
	method, content := http.MethodGet, []byte(nil)
	if c.body != nil {
		method = http.MethodPost
		if content, err = protojson.Marshal(c.body); err != nil {
			return err
		}
	}
	status, body, detail := w.requestAs(tokenOf("operator"), gw.host, w.clients.client(gw), method, api.Prefix[1:]+c.route, content)
	if status != http.StatusOK {
		return fmt.Errorf("status %d: %s", status, detail)
	}
	return protojson.Unmarshal(body, c.resp)
}

// tokenOf returns a reader's token, or "" for the anonymous reader.
func tokenOf(reader string) string {
	if reader == "" {
		return ""
	}
	return reader + "-0123456789abcdef"
}
