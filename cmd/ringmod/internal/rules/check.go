// Package rules implements the rules check command.
package rules

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Results of Check other than success.
var (
	ErrDenied     = errors.New("the rules deny a version")
	ErrIncomplete = errors.New("the check is incomplete")
)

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
	return c.Print(&ringmodv1.RulesStatus{Digest: rules.Digest(), Count: uint32(rules.Len())}, func() { //nolint:gosec // limited by policy.MaxFile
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
	for _, note := range sources.Notes {
		c.Warn("%s", note)
	}
	var result *ringmodv1.CheckRulesResponse
	if rules != nil && !rules.UsesAge() && !rules.UsesVulnDB() {
		result = evaluate(rules, sources.Versions)
	} else if result, err = c.askGateway(ctx, text, sources.Versions); err != nil {
		return err
	}
	if err := c.Print(result, func() { c.show(result, len(sources.Versions)) }); err != nil {
		return err
	}
	gaps := strings.Join(gapsOf(result, sources), "; ")
	switch denied := slices.ContainsFunc(result.GetDecisions(), (*ringmodv1.PolicyDecision).GetDenied); {
	case denied && gaps != "":
		c.Warn("%v: %s", ErrIncomplete, gaps)
		return ErrDenied
	case denied:
		return ErrDenied
	case gaps != "":
		return fmt.Errorf("%w: %s", ErrIncomplete, gaps)
	}
	return nil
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
	if project != "-" {
		project = strings.TrimSuffix(project, "/...") // as in "go build ./..."
	}
	return modlist.ReadSources(project, stdin)
}

// evaluate applies rules that need neither ages nor vulnerability records.
func evaluate(rules *policy.Rules, versions []module.Version) *ringmodv1.CheckRulesResponse {
	result, facts := &ringmodv1.CheckRulesResponse{HasRules: true}, policy.Facts{Now: time.Now()}
	for _, m := range versions {
		if d := rules.For(m.Path).Decide(m.Version, facts); d.Kind != 0 {
			result.Decisions = append(result.Decisions, d.Proto(m))
		}
	}
	return result
}

// askGateway has a gateway evaluate the text of a rules file, or its own rules if that is empty.
func (c *Checker) askGateway(ctx context.Context, rules string, versions []module.Version) (*ringmodv1.CheckRulesResponse, error) {
	gateway, err := gatewayclient.Connect(ctx, c.Flags, c.Warn)
	switch {
	case errors.Is(err, gatewayclient.ErrNoGateway) && rules != "":
		return nil, fmt.Errorf("%s needs ages or vulnerability records from a gateway: %w; use --gateway", c.File, err)
	case errors.Is(err, gatewayclient.ErrNoGateway):
		return nil, fmt.Errorf("%w; use --gateway or --rules", err)
	case err != nil:
		return nil, err
	}
	defer gateway.Close()
	c.warnOfBypasses(ctx, gateway.URL(), versions)
	result := &ringmodv1.CheckRulesResponse{}
	for start := 0; start == 0 || start < len(versions); start += versionsPerRequest {
		req := &ringmodv1.CheckRulesRequest{Rules: rules}
		for _, m := range versions[start:min(start+versionsPerRequest, len(versions))] {
			req.Versions = append(req.Versions, &ringmodv1.ModuleVersion{Path: m.Path, Version: m.Version})
		}
		resp, err := c.call(ctx, gateway, req)
		if err != nil {
			return nil, err
		}
		result.Database, resp.Unchecked = nil, resp.GetUnchecked()+result.GetUnchecked()
		proto.Merge(result, resp)
	}
	return result, nil
}

func (c *Checker) call(ctx context.Context, gateway *gatewayclient.Client, req *ringmodv1.CheckRulesRequest) (*ringmodv1.CheckRulesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	resp := &ringmodv1.CheckRulesResponse{}
	err := gateway.Call(ctx, "rules/check", nil, req, resp)
	if e, ok := errors.AsType[*gatewayclient.APIError](err); ok && e.Code == "not_found" {
		return nil, fmt.Errorf("%s runs a release without rules: upgrade the gateway", gateway.URL())
	}
	if err == nil && !resp.GetHasRules() {
		return nil, fmt.Errorf("%w: %s has no rules; start it with --rules, or pass --rules FILE to this command", ErrIncomplete, gateway.URL())
	}
	return resp, err
}

// gapsOf returns the reasons why a result may lack denials.
func gapsOf(result *ringmodv1.CheckRulesResponse, sources *modlist.Sources) (gaps []string) {
	for _, gap := range sources.Gaps {
		gaps = append(gaps, gap.GetDetail())
	}
	if n := int(result.GetUnchecked()); n > 0 {
		gaps = append(gaps, "your token cannot read "+textfmt.Number(n, "version", "versions")+", so use one with access to all dependencies")
	}
	if result.GetDatabaseMissing() {
		gaps = append(gaps, "the gateway has no vulnerability database, so ask its operator to check --vulndb")
	}
	return gaps
}
