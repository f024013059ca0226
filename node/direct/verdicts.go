package direct

import (
	"regexp"
	"strings"

	"github.com/ringmod/ringmod/internal/cacheapi"
)

// verdict is a rule that classifies the error output matching its pattern.
type verdict struct {
	reason  cacheapi.Reason
	pattern *regexp.Regexp
	// ambiguous marks messages that hosts use both for missing repositories and for hidden ones.
	ambiguous   bool
	unreachable bool
	// failsRoute marks a problem on this node that affects a whole host, so other nodes should fetch from it. Unlike
	// unreachable, it starts no backoff: the failure is quick, and may be at the target of one page's redirect.
	failsRoute bool
	// quota marks a rate limit, which can depend on the login, as opposed to overload.
	quota bool
	// rejected marks messages about the credentials themselves, including a host key, as opposed to their access to a repository.
	rejected   bool
	transience transience
	matched    string // the text that pattern has matched, which names no module
	// hint, if set, tells the operator how to fix this node. It may use submatches such as $1.
	// The request fails over to another node.
	hint string
}

// invalidModule matches the go command's messages for invalid modules and nonexistent versions. Network failures never produce them.
var invalidModule = anyOf(
	`unknown revision `, `ambiguous revision `, `no matching versions for query`, `: no commits`,
	`invalid module version`, `version "[^"]*" invalid`, `version \S+ is not canonical`, `resolves to version `,
	`is missing module path`, ` has (post|non)-\S+ module path`, ` has malformed module path`, ` both have \.\.\.\S+ module paths`,
	`missing \S+/go\.mod (at|and) `, `module path must match major version`, `so major version must match`, `\+incompatible suffix not allowed`,
	`does not match (version-control timestamp|short name of revision)`, `revision is (longer|shorter) than canonical`,
	`major version without preceding tag`, `preceding tag \(`, `is already canonical, so should not be replaced`,
	`malformed (module|import) path`, `invalid \S+ import path`, `invalid version control suffix`, `not allowed in import path`,
	`import path does not begin with hostname`, ` cannot contain module `, `mismatched repo: `, `, but does not contain package`,
	`multiple meta tags match import path`, ` disagree about go-import for `, `go-get=1: (unknown vcs|invalid repo root|invalid subdirectory) "`,
	`redirected from secure URL `,
)

var (
	// unreadable matches the messages of invalidModule that the go command also gives if git cannot be run.
	unreadable = anyOf(`unknown revision `, `missing \S+/go\.mod (at|and) `)
	diskFull   = anyOf(`[Nn]o space left on device`, `[Dd]isk quota exceeded`)
	// damage matches git's messages about its own files and resources.
	damage = anyOf(`corrupt`, `inflate`, `(unable|failed) to (read|unpack|apply|validate)`, `[Cc]ould not read (%s|[0-9a-f]{40})`, `bad (object|tree|file)`,
		`packfile`, `[Oo]ut of memory`, `mmap failed`)
)

var (
	// loginRejected matches the reports of git, ssh and hg that a login has failed, whatever text the host adds.
	loginRejected = anyOf(
		`Authentication failed`, `Permission denied (\(|, please try)`, `Too many authentication failures`, `SAML SSO`,
		`returned error: 401`, `401 Unauthorized`, `HTTP Error 401`, `authorization failed`, `Public key authentication failed`,
		`CAPTCHA required`, `Bitbucket account has been (marked as )?locked`, // Bitbucket Data Center
	)
	// hashRefused matches the refusal of a commit that is not the tip of a ref on the server that got the request.
	hashRefused = anyOf(`not our ref`, `unadvertised object`, `want [0-9a-f]+ not valid`, `no such remote ref [0-9a-f]+`)
	loginCut    = anyOf(`(kex|ssh)_exchange_identification`, `Exceeded MaxStartups`, `Connection (closed|reset) by \S+ port `)
	// interrupted matches the symptoms of a cut connection, and of one failing or lagging server among several.
	interrupted = anyOf(
		`[Cc]onnection (was )?reset`, `closed by remote host`, `Broken pipe`, `Empty reply from server`, `(Recv|Send) failure`, `Failure when receiving`,
		`unexpected disconnect`, `(early|unexpected) (EOF|eof)`, `^EOF$`, `hung up unexpectedly`, `RPC failed; curl`, `transfer closed`, `bytes missing`,
		`non-properly terminated`, `Error in the pu(ll|sh) function`, `SSL_ERROR_SYSCALL`, `not closed cleanly`, `HTTP2 framing layer`,
		`bytes of (body|length header)`, `expected flush after`, `returned error: (50[024]|52\d)`, `couldn't find remote ref refs/`,
	)
	// deliberate matches refusals, which git often follows with a message that interrupted matches.
	deliberate = anyOf(hashRefused.String(), `HTTP [34]\d\d`, `remote error: `, noShallow, diskFull.String())
)

// verdicts lists the known error messages of the go command (1.26, cmd/go/internal/modfetch and
// vcs), git (2.47), hg (7), OpenSSH and code hosts. The first match wins, so a message that can
// quote another must precede it. A name chosen by a client or module author must not be mistaken
// for a host failure, nor a host failure for a missing module.
var verdicts = []verdict{
	// Problems on this node.
	{reason: cacheapi.Broken, pattern: anyOf(`No user exists for uid (\d+)`), hint: "ssh requires a user name for UID $1 on this node: " +
		"ask the proxy operator to add it to /etc/passwd or to use a token instead of the SSH key"},
	{reason: cacheapi.Broken, pattern: anyOf(
		`exec: "(\S+)": executable file not found`, `cannot run (\S+): No such file`, `\b(ssh|git|hg): (?:command )?not found`, `'(remote-\w+)' is not a git command`,
	), hint: "$1$2$3$4 is not installed on this node; ask the proxy operator to install it"},
	{reason: cacheapi.Broken, pattern: anyOf(diskFull.String(), `[Rr]ead-only file system`), hint: "this node cannot write to its --data-dir"},
	{reason: cacheapi.Broken, pattern: anyOf(
		`[Tt]oo many open files`, `(unable to|cannot) fork`, `fork/exec \S+: resource temporarily unavailable`, `[Cc]annot allocate memory`,
	), hint: "this node ran out of file descriptors, processes or memory; ask the proxy operator to raise its limits"},
	{reason: cacheapi.Broken, pattern: anyOf(`requires (go >= \S+) \(running`), hint: "this module is not in a git repository and requires $1 on this node; ask the proxy operator to upgrade Go"},
	{reason: cacheapi.Broken, failsRoute: true, pattern: anyOf(
		`CONNECT tunnel failed`, `from proxy after CONNECT`, `Could not resolve proxy`, `proxyconnect tcp`, `Proxy Authentication Required`,
	), hint: "this node cannot reach the host through its forward proxy (HTTPS_PROXY); allow the host there, or add it to NO_PROXY"},
	{
		reason: cacheapi.Broken, failsRoute: true, pattern: anyOf(`certificate (has expired|is not yet (valid|activated))`),
		hint: "the host's certificate has expired or is not yet valid; ask the proxy operator to check it and this node's clock",
	},
	{reason: cacheapi.Broken, failsRoute: true, pattern: anyOf(
		`certificate signed by unknown authority`, `server certificate verification failed`, `certificate signer not trusted`,
		`unable to get local issuer certificate`, `self.signed certificate`,
	), hint: "the host's certificate is not trusted; ask the proxy operator to set SSL_CERT_FILE on the nodes to a file that contains its CA, and to restart them"},
	{reason: cacheapi.Broken, failsRoute: true, pattern: anyOf(
		`x509: `, `SSL certificate`, `certificate verif`, `server verification failed`, `certificate subject name`,
		`Problem with the SSL CA cert`, `error setting certificate`,
	), hint: "this node cannot verify the host's certificate"},

	// Denied access and rate limiting.
	{reason: cacheapi.Denied, pattern: anyOf(notAllowed)},
	{reason: cacheapi.Denied, rejected: true, pattern: anyOf(`HOST IDENTIFICATION HAS CHANGED`), hint: "the SSH host key has changed; ask the proxy operator to verify the new key " +
		"against the host's published keys and replace it in known-hosts in the --credentials file or in ~/.ssh/known_hosts"},
	{reason: cacheapi.Denied, pattern: anyOf(hostUnknown), hint: "unknown SSH host key; ask the proxy operator to verify the output of 'ssh-keyscan HOST' " +
		"against the host's published keys and add it to known-hosts in the --credentials file or to ~/.ssh/known_hosts"},
	{reason: cacheapi.Denied, ambiguous: true, pattern: anyOf(
		`could not read (Username|Password)`, `terminal prompts disabled`, // no credentials were sent; GitHub also prompts for nonexistent repositories
		`could not be found or you don't have permission`, `GitLab: The project you were looking for could not be found`, // GitLab
		`TF401019`, `TF200016`, `do not have permissions? `, // Azure DevOps, Bitbucket Data Center
		`not have access to this repository`, `either does not exist or you do not have access`, // Bitbucket
		`does not exist or you do not have access`, `Cannot find repository`, // Gogs, Gitea, Forgejo
		`DENIED by fallthru`, `access denied or repository not exported`, // gitolite, git daemon
	)},
	{reason: cacheapi.Busy, quota: true, pattern: anyOf(
		`429 Too Many Requests`, `returned error: 429`, `HTTP Error 429`, `[Rr]ate limit`, anonymousLimit,
		`endpoint has been requested too many times`, `Internal API error \(429\)`, // GitLab over SSH
	)},
	{reason: cacheapi.Busy, pattern: anyOf(
		`unable to handle this request due to load`, // GitLab
		`(?i:(is|are|currently) (overloaded|too busy)|server is busy|under heavy load|too many (concurrent|connections)|maximum (queue size|time in concurrency queue))`,
	)},
	{reason: cacheapi.Broken, transience: unavailable, pattern: anyOf(
		`503 Service Unavailable`, `returned error: 503`, `HTTP Error 503`,
		`[Ii]nternal API (unreachable|error)`, `API is not accessible`, // GitLab over SSH, for an outage and also for its rate limit
	)},
	{reason: cacheapi.Denied, rejected: true, pattern: loginRejected},
	{reason: cacheapi.Denied, pattern: anyOf(
		`Access denied`, `not authorized to`, `returned error: 403`, `403 Forbidden`, `HTTP Error 403`, `http authorization required`,
		`epository access denied`, `not allowed to download code`, `account has been blocked`, `SSH key has expired`,
	)},

	// Network and server failures.
	{reason: cacheapi.Slow, unreachable: true, pattern: anyOf(`i/o timeout`, `[Cc]onnection timed out`, `Timeout was reached`, `TLS handshake timeout`, `Operation timed out`)},
	{reason: cacheapi.Slow, pattern: anyOf(`timed out`, `deadline exceeded`, `Operation too slow`)},
	{reason: cacheapi.Broken, unreachable: true, pattern: anyOf(
		`Could not resolve host`, `no such host`, `server misbehaving`, `[Cc]onnection refused`, `Failed to connect`, `Couldn't connect`,
		`\w* ?is unreachable`, `No route to host`, `no route to host`, `[Cc]onnection reset`, `Connection closed by `, loginCut.String(),
	)},
	{reason: cacheapi.Broken, pattern: anyOf(
		interrupted.String(), hashRefused.String(), `RPC failed`,
		`x509: `, `SSL certificate`, `certificate verif`, `tls: `, `TLS handshake`, `gnutls_handshake`,
		`SSL_(ERROR|connect)`, `returned error: 5`, `HTTP Error 5`, `50\d (Internal Server Error|Bad Gateway|Gateway Time-?out)`,
	)},

	// Missing repositories and modules.
	{reason: cacheapi.Gone, pattern: anyOf(`410 Gone`)},
	{reason: cacheapi.Gone, ambiguous: true, rejected: true, pattern: anyOf(`returned error: 410`)}, // Bitbucket, for a retired app password
	{reason: cacheapi.NotFound, pattern: anyOf(
		`404 Not Found`, `no go-import meta tag`, `XML syntax error`, `can't decode XML`, `go-get=1: (400|451) `, `returned error: 451`, `create zip: `, `zip file too large`,
	)},
	{reason: cacheapi.NotFound, ambiguous: true, pattern: anyOf(`' not found`, `epository not found`, `returned error: 404`, `HTTP Error 404`, `does not appear to be a git repository`)},

	// Git prints this, and its advice on access rights, after every SSH failure.
	{reason: cacheapi.Broken, transience: unavailable, pattern: anyOf(overSSH)},
}

const (
	// notAllowed is the go command's error when GOVCS forbids a version control system.
	notAllowed = "GOVCS disallows using"
	// hostUnknown is the error from ssh when a host's key is not in known_hosts.
	hostUnknown = "Host key verification failed"
	// anonymousLimit is part of GitHub's message about its limit on git without a login.
	anonymousLimit = "temporarily limiting some unauthenticated"
	// overSSH is git's error when ssh exits before the host has listed any refs.
	overSSH   = "Could not read from remote repository"
	noShallow = "not support shallow"
)

func anyOf(patterns ...string) *regexp.Regexp { return regexp.MustCompile(strings.Join(patterns, "|")) }

// remoteLines matches the lines in which git relays messages from the host.
var remoteLines = regexp.MustCompile(`(?m)^\s*(remote|fatal: remote error): .*$`)

// isOwnDiskFull reports whether output shows that this node's disk is full. Ssh relays a host's messages without a prefix.
func isOwnDiskFull(output string) bool {
	return diskFull.MatchString(remoteLines.ReplaceAllString(output, "")) && !strings.Contains(output, overSSH)
}

// isVerdictOfGo reports whether the output of a go command without a network rules out the version.
// The commit and its go.mod have been read, so they cannot be missing.
func isVerdictOfGo(output string) bool {
	return invalidModule.MatchString(output) && !inClone.MatchString(output) && !unreadable.MatchString(output)
}

// matchGoVerdict classifies the output of a go command that has contacted a host.
func matchGoVerdict(output string) verdict {
	if invalidModule.MatchString(output) {
		return verdict{reason: cacheapi.NotFound, pattern: invalidModule}
	}
	return matchVerdict(output)
}

// matchVerdict classifies the messages of git, ssh, hosts and the network. If it recognizes none, the result has no pattern.
func matchVerdict(output string) verdict {
	local := remoteLines.ReplaceAllString(output, "")
	for _, v := range verdicts {
		text := output
		if v.hint != "" { // a hint blames this node, so ignore lines relayed from the host, which may have a full disk of its own
			text = local
		}
		if match := v.pattern.FindStringSubmatchIndex(text); match != nil {
			v.hint = string(v.pattern.ExpandString(nil, v.hint, text, match))
			v.matched = text[match[0]:match[1]]
			v.rejected = v.rejected || (v.ambiguous && loginRejected.MatchString(output))
			if v.reason == cacheapi.Broken && v.hint == "" {
				v.transience = max(v.transience, transienceOf(output))
			}
			return v
		}
	}
	return verdict{reason: cacheapi.Broken}
}

func transienceOf(output string) transience {
	switch {
	case loginCut.MatchString(output):
		return loginDropped
	case interrupted.MatchString(output) && !deliberate.MatchString(output):
		return dropped
	}
	return lasting
}
