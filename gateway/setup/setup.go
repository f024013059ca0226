// Package setup describes a gateway to its users: how to configure the go command for it, where it
// gets modules, and whether it is healthy. The plain setup page and the web UI both render it.
package setup

import (
	"context"
	"html/template"
	"net"
	"net/url"
	"strings"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Address is where clients reach a gateway.
type Address struct {
	Scheme string
	Host   string // with its port
	Path   string // without a trailing slash
}

// URL returns the value for GOPROXY.
func (a Address) URL() string { return a.Scheme + "://" + a.Host + a.Path }

// Info describes a gateway to one client.
type Info struct {
	Address Address
	// Gateways are the URLs in the cluster's settings. They may include Address.
	Gateways []string
	// Tokens is set if the gateway has a token file.
	Tokens bool
	// SignIn is set if people can sign in with their company account.
	SignIn bool
	// Private lists the private patterns that the client may see, as returned by VisiblePatterns.
	Private string
	// Upstreams contain no credentials.
	Upstreams, Sumdbs []string
	// Cluster is set if the gateway reports regions, even if it has discovered none.
	Cluster bool
	Regions []Region
	// Health is worded for the public. It may be nil.
	Health *ringmodv1.Health
}

// Region summarizes a region of the cluster.
type Region struct {
	Name      string
	Nodes, Up int
	Short     bool // some objects have too few reachable replicas
}

// Verdict returns "ok", "degraded" or "failing", or "" if the health is unknown.
func (i Info) Verdict() string {
	if i.Health == nil {
		return ""
	}
	return strings.ToLower(strings.TrimPrefix(i.Health.GetVerdict().String(), "HEALTH_VERDICT_"))
}

// Headline summarizes the health.
func (i Info) Headline() string {
	switch i.Verdict() {
	case "ok":
		return "Healthy"
	case "failing":
		return "Failing: some downloads fail"
	default:
		return "Degraded: downloads still work"
	}
}

// Step is an instruction with a text to copy.
type Step struct {
	Text    template.HTML
	Command string
	Warning template.HTML
}

// Steps returns the instructions that every client needs.
func (i Info) Steps() []Step {
	if i.SignIn {
		return i.loginSteps("First install the `ringmod` command. Do it now, because `go install` will need it once you use this proxy:",
			"Sign in with your company account. This also sets up the go command, and `ringmod logout` undoes that:")
	}
	if !i.Tokens && i.Private == "" {
		return i.manualSteps()
	}
	manual := i.manualSteps()
	manual[0].Text = "Or set it up by hand. " + manual[0].Text
	return append(i.loginSteps("First install the `ringmod` command:", "Let it set up the go command. `ringmod logout` undoes that:"), manual...)
}

// loginSteps come before any change of GOPROXY, after which the client may be unable to download the command.
func (i Info) loginSteps(install, login string) []Step {
	steps := []Step{
		{Text: Markup(install), Command: "go install github.com/ringmod/ringmod/cmd/ringmod@latest"},
		{Text: Markup(login), Command: "ringmod login " + Quote(i.Address.URL())},
	}
	if i.SignIn {
		steps[1].Warning = i.httpWarning()
	}
	return steps
}

func (i Info) httpWarning() template.HTML {
	if i.Address.Scheme != "http" {
		return ""
	}
	return Markup("The go command sends tokens only over HTTPS, which this address does not use. " +
		"Ask the operator to set `--tls-cert`, or `--public-url` if a reverse proxy terminates TLS.")
}

func (i Info) manualSteps() []Step {
	at := i.Address
	const login = " login token password TOKEN"
	steps := []Step{{Text: "Point the go command at this proxy:", Command: "go env -w " + Quote("GOPROXY="+at.URL())}}
	token := Step{Text: Markup("Some or all modules require a token. Add this line to `~/.netrc`:"), Command: "machine " + at.Host + login}
	if other := i.fallback(); other != nil {
		steps[0] = Step{Text: "Point the go command at this proxy and a fallback:", Command: "go env -w " + Quote("GOPROXY="+at.URL()+"|"+other.String())}
		if other.Host != at.Host {
			token.Text = Markup("Some or all modules require a token. Add these lines to `~/.netrc`:")
			token.Command += "\nmachine " + other.Host + login
		}
	}
	if i.Tokens {
		token.Warning = i.httpWarning()
		steps = append(steps, token)
	}
	if i.Private != "" {
		steps = append(steps, Step{
			Text:    Markup("Skip the checksum database for private modules. Do not list them in `GOPRIVATE`, which bypasses the proxy."),
			Command: addPatterns("GONOSUMDB", i.Private, "GONOSUMDB"),
		})
	}
	return steps
}

// fallback returns the first other gateway that the client can use, or nil.
func (i Info) fallback() *url.URL {
	needsTLS := i.Tokens || i.Address.Scheme == "https"
	for _, gateway := range i.Gateways {
		u, err := url.Parse(strings.TrimRight(gateway, "/"))
		if err != nil || strings.EqualFold(u.String(), i.Address.URL()) {
			continue
		}
		if u.Scheme == "https" || !needsTLS {
			return u
		}
	}
	return nil
}

// OptionalSteps returns the instructions for special cases.
func (i Info) OptionalSteps() []Step {
	var steps []Step
	host := url.URL{Host: i.Address.Host}
	if name := host.Hostname(); name == "localhost" || net.ParseIP(name).IsLoopback() {
		docker := i.Address
		docker.Host = strings.TrimSuffix("host.docker.internal:"+host.Port(), ":")
		steps = append(steps, Step{
			Text: Markup("Containers on this machine cannot reach the proxy at `" + host.Host + "`, because they have their own loopback interface. " +
				"Build and run them with `--network host`, or on Docker Desktop set:"),
			Command: "GOPROXY=" + Quote(docker.URL()),
		})
	}
	// The client's settings can have private patterns that this viewer may not see. GOPRIVATE takes
	// them all, because a saved GONOPROXY or GONOSUMDB would override it.
	return append(steps, Step{
		Text:    "To restore the default proxy, and fetch private modules from their repositories:",
		Command: addPatterns("GOPRIVATE", i.Private, "GOPRIVATE", "GONOPROXY", "GONOSUMDB") + "\ngo env -u GOPROXY GONOPROXY GONOSUMDB",
	})
}

var escapeInDoubleQuotes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")

// addPatterns returns a command that sets a variable of the go command to patterns, followed by the
// client's values of the variables in keep. The form works in POSIX shells and PowerShell.
func addPatterns(name, patterns string, keep ...string) string {
	values := []string{escapeInDoubleQuotes.Replace(patterns)}
	for _, variable := range keep {
		values = append(values, "$(go env "+variable+")")
	}
	return `go env -w "` + name + "=" + strings.TrimPrefix(strings.Join(values, ","), ",") + `"`
}

// Quote returns text as one shell word.
func Quote(text string) string {
	if strings.Trim(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789=:/._-") == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// Markup escapes text, and turns the parts between backquotes into code elements.
func Markup(text string) template.HTML {
	var b strings.Builder
	for {
		before, rest, _ := strings.Cut(text, "`")
		code, after, closed := strings.Cut(rest, "`")
		if !closed {
			return template.HTML(b.String() + template.HTMLEscapeString(text))
		}
		b.WriteString(template.HTMLEscapeString(before) + "<code>" + template.HTMLEscapeString(code) + "</code>")
		text = after
	}
}

type contextKey struct{}

// NewContext returns a context that carries info.
func NewContext(ctx context.Context, info Info) context.Context {
	return context.WithValue(ctx, contextKey{}, info)
}

// FromContext returns the Info of a web UI request. Except on the home page, only Address is set.
func FromContext(ctx context.Context) Info {
	info, _ := ctx.Value(contextKey{}).(Info)
	return info
}
