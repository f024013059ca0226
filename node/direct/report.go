package direct

import (
	"context"
	"errors"
	"strings"

	"github.com/ringmod/ringmod/internal/cluster/outcomes"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/node/credentials"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// maxRepeats limits the repeatedly cloned repositories in a report.
const maxRepeats = 16

// credentialsName returns the pattern of the module's --credentials entry, or else describes the node's own login for a host.
func (r *request) credentialsName(host string) string {
	if r.entry.HasSecret() {
		return r.entry.Pattern
	}
	return host + " (netrc, SSH or --git-config)"
}

// noteRejection records err if it means that a host has refused the credentials for a private module.
func (r *request) noteRejection(host string, err error) {
	e, ok := errors.AsType[*hostError](err)
	sentCredentials := func() bool { return e.hasLogin || (!e.discovery && r.authenticated(e)) }
	refused := ok && e.rejected && r.private && sentCredentials()
	if r.options.Completion || (!refused && !errors.Is(err, credentials.ErrRejected)) {
		return
	}
	all, path, secrets := r.cfg.Credentials, r.target.Path, r.entry.Fingerprint()
	isReplaced := func(ctx context.Context) bool {
		current, _ := all.For(ctx, path)
		return current.Fingerprint() != secrets
	}
	r.cfg.Hosts.Outcomes().Of(host).Note(outcomes.Event{Kind: outcomes.LoginRejected, Subject: r.credentialsName(host), Certain: true, Obsolete: isReplaced})
}

// noteLogin records that a repository's host has accepted the credentials.
func (r *request) noteLogin(host string) {
	site, _, _ := strings.Cut(r.target.Path, "/")
	for _, name := range []string{host, site} { // the same entry may have been sent for the go-import page
		r.cfg.Hosts.Outcomes().Peek(name).Clear(outcomes.LoginRejected, r.credentialsName(host))
	}
}

// AddTo adds the clones, the problems of Config.Hosts and any problem with git to a node's report. Credentials
// count as rejected until they work, are replaced, or have not been tried for an hour.
func (d *Direct) AddTo(ctx context.Context, report *ringmodv1.MemberReport) {
	report.Clones, report.CloneBytes = uint32(d.clones.Len()), uint64(d.clones.Size())
	if err := d.checkGit(); err != nil {
		report.GitError = err.Error()
	}
	d.cfg.Hosts.Outcomes().Report(ctx, report)
	repeats := d.clones.Repeats()
	for _, r := range repeats[:min(len(repeats), maxRepeats)] {
		report.SourceProblems = append(report.SourceProblems, &ringmodv1.SourceProblem{
			Kind:   ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_REPEATED_CLONES,
			Source: wire.Line(r.URL), Count: uint64(r.Count), Detail: textfmt.Size(uint64(r.Bytes)) + " in total",
		})
	}
}
