package direct

import (
	"context"
	"time"

	"github.com/ringmod/ringmod/internal/target"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// othersLimit is how long other nodes have to say where a repository is.
const othersLimit = time.Second

// Place tells another node what is remembered here. It implements that method of PeerService.
func (d *Direct) Place(_ context.Context, req *ringmodv1.PlaceRequest) (*ringmodv1.PlaceResponse, error) {
	if _, err := target.ForModule(req.GetPath(), target.List); err != nil {
		return &ringmodv1.PlaceResponse{}, nil //nolint:nilerr // nothing is known of it
	}
	resp := &ringmodv1.PlaceResponse{}
	if !req.GetConfirmsRoot() { // an older node would apply any root to all paths below it
		return resp, nil
	}
	p := d.longestGuess(req.GetPath())
	resp.Root, resp.Url, resp.Subdir = p.Root, p.URL, p.Subdir
	for path := range prefixes(req.GetPath()) {
		if r, ok := d.loadImport(path); ok {
			resp.Imports = append(resp.Imports, &ringmodv1.GoImport{Path: path, Prefix: r.Prefix, Vcs: r.VCS, Url: r.URL, Subdir: r.Subdir, Seen: r.Seen})
		}
	}
	return resp, nil
}

// askOthers stores the records that other nodes have for path and its parents, where they are newer than the local ones.
func (d *Direct) askOthers(ctx context.Context, path string) {
	if d.cfg.Others == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, othersLimit)
	defer cancel()
	others := d.cfg.Others()
	answers := make(chan *ringmodv1.PlaceResponse, len(others))
	for _, conn := range others {
		go func() {
			resp, _ := ringmodv1.NewPeerServiceClient(conn).Place(ctx, &ringmodv1.PlaceRequest{Path: path, ConfirmsRoot: true}) // nil, as from an older version
			answers <- resp
		}()
	}
	for range others {
		p := <-answers
		if len(p.GetRoot()) > len(d.longestGuess(path).Root) && hasPathPrefix(path, p.GetRoot()) && isRemote(p.GetUrl()) {
			d.writeRecord(ctx, guessesDir, p.GetRoot(), place{Root: p.GetRoot(), URL: p.GetUrl(), Subdir: p.GetSubdir()})
		}
		for _, m := range p.GetImports() {
			if !hasPathPrefix(path, m.GetPath()) || !hasPathPrefix(m.GetPath(), m.GetPrefix()) {
				continue
			}
			if own, ok := d.loadImport(m.GetPath()); !ok || own.Seen < m.GetSeen() {
				tag := goImport{Prefix: m.GetPrefix(), VCS: m.GetVcs(), URL: m.GetUrl(), Subdir: m.GetSubdir()}
				d.writeRecord(ctx, importsDir, m.GetPath(), importRecord{goImport: tag, Path: m.GetPath(), Seen: m.GetSeen(), Lost: own.Lost && own.goImport == tag})
			}
		}
	}
}
