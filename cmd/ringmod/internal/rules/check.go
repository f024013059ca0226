// Package rules implements the rules check command, and decides whether a check passes, fails or is
// incomplete. Package policy evaluates the rules, on a gateway if they need ages, licenses or vulnerability
// records.
package rules

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/config/goenv"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/licensescan"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// ErrDenied is the result of Check if a version is denied. It takes precedence over coverage.ErrPartial.
var ErrDenied = errors.New("the rules deny a version")

const versionsPerRequest = 1000

// Checker evaluates rules for a project and prints the result.
type Checker struct {
	admincmd.Client // only for output and the timeout
	gatewayclient.Flags

	// File is a rules file to use instead of the gateway's rules.
	File string
}

// Validate reports whether File is a valid rules file.
func (c *Checker) Validate() error {
	rules, _, err := ReadFile(c.File)
	if err != nil {
		return err
	}
	return c.Print(&ringmodv1.RulesStatus{Digest: rules.Digest(), Count: uint32(rules.Len())}, func() {
		c.printf("%s is valid: %s, digest %s. No project was checked.", c.File, textfmt.Number(rules.Len(), "rule", "rules"), rules.Digest())
	})
}

// Check evaluates the rules for the versions that [modlist.ReadSources] finds in project, or for one MODULE@VERSION.
func (c *Checker) Check(ctx context.Context, project string, stdin io.Reader) error {
	rules, text, err := ReadFile(c.File)
	if err != nil {
		return err
	}
	sources, err := readProject(project, stdin)
	if err != nil {
		return err
	}
	c.addWorkspace(ctx, sources)
	for _, note := range sources.Notes {
		c.Warn("%s", note)
	}
	var result *ringmodv1.CheckRulesResponse
	if rules != nil && !rules.UsesAge() && !rules.UsesVulnDB() && !rules.UsesLicenses() {
		result = evaluate(rules, sources.Versions)
	} else if result, err = c.askGateway(ctx, rules, text, sources.Versions); err != nil {
		return err
	}
	c.warnOfRulesFile(result)
	result.Coverage = coverageOf(result, sources)
	if err := c.Print(result, func() { c.show(result, sources) }); err != nil {
		return err
	}
	partial := coverage.Check(result.GetCoverage())
	if !slices.ContainsFunc(result.GetDecisions(), isDenial) {
		return partial
	}
	if partial != nil {
		c.Warn("%v", partial)
	}
	return ErrDenied
}

// isDenial reports whether a rule is known to deny a version. An unknown license is a gap instead.
func isDenial(d *ringmodv1.PolicyDecision) bool {
	return d.GetDenied() && !policy.AreLicensesUnknown(d)
}

// ReadFile returns the rules in the file of a --rules flag and its text in UTF-8, or nil if name is empty.
func ReadFile(name string) (rules *policy.Rules, text string, err error) {
	if name == "" {
		return nil, "", nil
	}
	data, err := textfile.Limit{Bytes: policy.MaxFile, Kind: "a rules file"}.ReadFile(name)
	if err != nil {
		return nil, "", settings.Usagef("--rules: %w", err)
	}
	if rules, err = policy.Parse(data); err != nil {
		return nil, "", settings.Usagef("--rules: %s: %w", name, err)
	}
	return rules, string(textfile.Decode(data)), nil
}

func readProject(project string, stdin io.Reader) (*modlist.Sources, error) {
	if path, version, ok := strings.Cut(project, "@"); ok && module.Check(path, version) == nil && module.CanonicalVersion(version) == version {
		return &modlist.Sources{Versions: []module.Version{{Path: path, Version: version}}}, nil
	}
	if _, err := os.Stat(strings.TrimSuffix(project, "/...")); project != "-" && errors.Is(err, fs.ErrNotExist) {
		return nil, settings.Usagef("cannot read %s: %w", project, errors.Unwrap(err))
	}
	return modlist.ReadSources(project, stdin)
}

// evaluate applies rules that need no ages, licenses or vulnerability records.
func evaluate(rules *policy.Rules, versions []module.Version) *ringmodv1.CheckRulesResponse {
	result, facts := &ringmodv1.CheckRulesResponse{HasRules: true, RulesEmpty: rules.Len() == 0}, policy.Facts{Now: time.Now()}
	for _, m := range versions {
		if d := rules.For(m.Path).Decide(m.Version, facts); d.Kind != 0 {
			result.Decisions = append(result.Decisions, d.Proto(m))
		}
	}
	return result
}

// askGateway has a gateway evaluate a rules file and its text, or its own rules if rules is nil.
func (c *Checker) askGateway(ctx context.Context, rules *policy.Rules, text string, versions []module.Version) (*ringmodv1.CheckRulesResponse, error) {
	gateway, err := gatewayclient.Connect(ctx, c.Flags, c.Warn)
	switch {
	case errors.Is(err, gatewayclient.ErrNoGateway) && rules != nil:
		return nil, fmt.Errorf("%s needs ages, licenses or vulnerability records from a gateway: %w; use --gateway", c.File, err)
	case errors.Is(err, gatewayclient.ErrNoGateway):
		return nil, fmt.Errorf("%w; use --gateway or --rules", err)
	case err != nil:
		return nil, err
	}
	defer gateway.Close()
	env, _ := goenv.Current(ctx)
	c.warnOfFallbacks(ctx, env, gateway)
	c.warnOfBypasses(env, gateway.URL(), versions)
	req := &ringmodv1.CheckRulesRequest{Rules: text, Private: string(env.Private())}
	if req.GetPrivate() != "" {
		req.Direct = env["GONOPROXY"]
	}
	return c.checkAll(ctx, gateway, req, versions)
}

// checkAll sends req for the versions, in at least one batch.
func (c *Checker) checkAll(
	ctx context.Context, gateway *gatewayclient.Client, req *ringmodv1.CheckRulesRequest, versions []module.Version,
) (*ringmodv1.CheckRulesResponse, error) {
	result := &ringmodv1.CheckRulesResponse{}
	for start := 0; start == 0 || start < len(versions); start += versionsPerRequest {
		batch := proto.CloneOf(req)
		for _, m := range versions[start:min(start+versionsPerRequest, len(versions))] {
			batch.Versions = append(batch.Versions, &ringmodv1.ModuleVersion{Path: m.Path, Version: m.Version})
		}
		resp, err := c.awaitLicenses(ctx, gateway, batch)
		if err != nil {
			return nil, err
		}
		merge(result, resp)
	}
	return result, nil
}

// maxStalledRounds is how often a check is repeated although no pending license became known.
const maxStalledRounds = 6

// awaitLicenses sends req, and repeats it while the nodes make progress on the zips that license rules need.
func (c *Checker) awaitLicenses(ctx context.Context, gateway *gatewayclient.Client, req *ringmodv1.CheckRulesRequest) (*ringmodv1.CheckRulesResponse, error) {
	for fewest, stalled := math.MaxInt, 0; ; {
		resp, err := c.call(ctx, gateway, req)
		pending := sliceutil.Count(resp.GetDecisions(), func(d *ringmodv1.PolicyDecision) bool { return d.GetLicenseStatus() == licensescan.Pending })
		stalled++
		if pending < fewest {
			fewest, stalled = pending, 0
		}
		if err != nil || pending == 0 || stalled == maxStalledRounds {
			return resp, err
		}
		fmt.Fprintf(c.ErrOut, "Waiting for the licenses of %s.\n", textfmt.Number(pending, "version", "versions"))
	}
}

// merge adds part, which may be nil, to result. It keeps the older of their databases.
func merge(result, part *ringmodv1.CheckRulesResponse) {
	unchecked, database := result.GetUnchecked()+part.GetUnchecked(), result.GetDatabase()
	if database == nil || part.GetDatabase().GetAge().AsDuration() > database.GetAge().AsDuration() {
		database = part.GetDatabase()
	}
	result.Database = nil
	proto.Merge(result, part)
	result.Unchecked, result.Database = unchecked, database
}

func (c *Checker) call(ctx context.Context, gateway *gatewayclient.Client, req *ringmodv1.CheckRulesRequest) (*ringmodv1.CheckRulesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	resp := &ringmodv1.CheckRulesResponse{}
	err := gateway.Call(ctx, "rules/check", nil, req, resp)
	if err == nil && !resp.GetHasRules() {
		return nil, fmt.Errorf("%w: %s has no rules; start it with --rules, or pass --rules FILE to this command", coverage.ErrPartial, gateway.URL())
	}
	return resp, err
}

// coverageOf returns all the reasons why a result may lack denials, with advice where the gateway
// gives none.
func coverageOf(result *ringmodv1.CheckRulesResponse, sources *modlist.Sources) *ringmodv1.Coverage {
	gaps := slices.Concat(result.GetCoverage().GetGaps(), sources.Gaps)
	add := func(reason ringmodv1.GapReason, detail string) {
		gaps = slices.DeleteFunc(gaps, func(g *ringmodv1.Gap) bool { return g.GetReason() == reason })
		gaps = append(gaps, &ringmodv1.Gap{Reason: reason, Detail: detail})
	}
	if n := int(result.GetUnchecked()); n > 0 {
		add(ringmodv1.GapReason_GAP_REASON_NO_ACCESS, textfmt.Number(n, "version", "versions")+"; use a token with access to all dependencies")
	}
	if result.GetDatabaseMissing() {
		add(ringmodv1.GapReason_GAP_REASON_FEED, "the gateway has no vulnerability database; ask its operator to check --vulndb")
	}
	if slices.ContainsFunc(gaps, func(g *ringmodv1.Gap) bool { return g.GetReason() == ringmodv1.GapReason_GAP_REASON_PRIVATE }) {
		add(ringmodv1.GapReason_GAP_REASON_PRIVATE, "a rule needs facts that could reveal their names to public hosts; "+
			"add them to --private on the nodes or, if they are public, remove them from GOPRIVATE and GONOSUMDB")
	}
	all := coverage.New(gaps...)
	all.Partial = all.GetPartial() || result.GetCoverage().GetPartial()
	return all
}
