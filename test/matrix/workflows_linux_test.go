package matrix

import (
	"net/http"
	"strings"

	"github.com/ringmod/ringmod/internal/source/upstream/upstreamtest"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

type workflow struct {
	name    string
	prepare func(*user)     // runs before the fault; optional
	run     func(*user)     // runs during the fault, as another user
	only    func(*row) bool // selects the rows to which the workflow applies; nil means all

	repository bool // its private module is on the git host, with the oldest version
	dated      bool // its public modules are 30 days old
	bystander  bool // it also runs under the faults of one file, repository, account or node
}

// workflows run in this order. Those that need only cached data come first, so that they meet a fault that no member has noticed yet.
var workflows = []workflow{
	{name: "install", prepare: install, run: install},
	{name: "download", prepare: download, run: download},
	{name: "build", prepare: build, run: build},
	{name: "tidy", prepare: tidyNewImport, run: tidyNewImport},
	{name: "get-latest", prepare: getLatest, run: getLatest, bystander: true},
	{name: "get-u", prepare: upgrade, run: upgrade},
	{name: "list-u", prepare: listUpgrades, run: listUpgrades},
	{name: "private-install", prepare: installPrivate, run: installPrivate, only: hasPrivate, repository: true},
	{name: "private-branch", prepare: getBranch, run: getMovedBranch, only: fetchesPrivate, repository: true, bystander: true},

	// The go command also looks up the nested module's version in its parent, and ignores an error.
	{name: "nested-install", prepare: releaseNested(installNested), run: installNested, only: isThrottled},
	{name: "nested-get", prepare: releaseNested(getNested), run: getNested, only: isThrottled},
	{name: "private-nested-install", prepare: tagAndInstallNested, run: installPrivateNested, only: throttlesGitHost, repository: true},

	// The cache was filled by a different command. For the go command, that matters only if the source is unreachable.
	{name: "tidy-then-download", prepare: tidy, run: download, only: cutsRouteToProxy},
	{name: "build-then-install", prepare: build, run: install, only: cutsRouteToProxy},
	{name: "download-then-tidy", prepare: downloadLatest, run: tidyNewImport, only: cutsRouteToProxy},
	{name: "private-download-then-install", prepare: downloadPrivate, run: installPrivate, only: cutsRouteToGitHost, repository: true},
	{name: "rules", prepare: download, run: checkRules, dated: true},

	// Only an old version was downloaded. Pinned commands must work, and the others must not take it for the latest.
	{name: "build-then-get", prepare: build, run: getOldest, only: impairsProxy},
	{name: "build-then-list-u", prepare: build, run: listUpgrades, only: impairsOnlyProxy},
	{name: "private-old-then-install", prepare: downloadOldPrivate, run: installPrivate, only: impairsGitHost, repository: true},
	{name: "private-old-then-get", prepare: downloadOldPrivate, run: getOldestPrivate, only: impairsGitHost, repository: true},
	{name: "build-then-latest", prepare: build, run: getLatest, only: impairsProxy},
	{name: "build-then-tidy", prepare: build, run: tidyNewImport, only: impairsProxy},
	{name: "private-old-then-latest", prepare: downloadOldPrivate, run: getLatestPrivate, only: impairsGitHost, repository: true},

	// The source changes during the fault.
	{name: "split", prepare: getParent, run: getSplitPackage, only: impairsProxy},
	{name: "private-split", prepare: downloadPrivate, run: getSplitPrivatePackage, only: delaysGitHost, repository: true},
	{name: "refresh", prepare: getLatest, run: getAnnouncedRelease, only: delaysProxy},
	{name: "private-refresh", prepare: getLatestPrivate, run: getAnnouncedTag, only: delaysGitHost, repository: true},

	// These change the cache.
	{name: "publish", run: publish, only: reachesArchive},
	{name: "import", run: importPrivate, only: acceptsImports},
	{name: "import-bundle", run: importSecondBundle, only: isOffline},
	{name: "new-public", run: getLatest, only: isOnline},
	{name: "private-tag", prepare: downloadPrivate, run: getNewTag, only: fetchesPrivate, repository: true},
	{name: "new-public-on-each-node", run: downloadNewOnEachNode, only: never, bystander: true},
	{name: "new-private-on-each-node", run: downloadNewPrivateOnEachNode, only: never, bystander: true},
	{name: "purge", prepare: download, run: purge},
}

func isOffline(r *row) bool      { return r.topology.offline }
func isOnline(r *row) bool       { return !r.topology.offline }
func losesProxy(r *row) bool     { return r.fault.loses(proxy) }
func losesGitHost(r *row) bool   { return r.fault.loses(gitHost) }
func delaysProxy(r *row) bool    { return r.fault.slows(proxy) || r.fault.reroutes(proxy) }
func delaysGitHost(r *row) bool  { return r.fault.slows(gitHost) || r.fault.reroutes(gitHost) }
func impairsProxy(r *row) bool   { return losesProxy(r) || delaysProxy(r) }
func impairsGitHost(r *row) bool { return losesGitHost(r) || delaysGitHost(r) }
func hasPrivate(r *row) bool     { return !r.topology.publicOnly }
func fetchesPrivate(r *row) bool { return hasPrivate(r) && isOnline(r) }
func reachesArchive(r *row) bool { return r.topology.archive && !r.fault.loses(bucket) }

func never(*row) bool              { return false }
func isThrottled(r *row) bool      { return r.fault.throttled }
func throttlesGitHost(r *row) bool { return isThrottled(r) && losesGitHost(r) }

func cutsRouteToProxy(r *row) bool   { return losesProxy(r) || r.fault.reroutes(proxy) }
func cutsRouteToGitHost(r *row) bool { return losesGitHost(r) || r.fault.reroutes(gitHost) }

// impairsOnlyProxy excludes an edge that cannot read the lists that nodes have stored.
func impairsOnlyProxy(r *row) bool { return impairsProxy(r) && !r.fault.loses(anyNode) }

// acceptsImports excludes a cluster whose archive is down, because an import is a write to the archive.
func acceptsImports(r *row) bool { return hasPrivate(r) && !r.fault.loses(bucket) }

func install(u *user) {
	u.goCmd("install", "-n", u.lib+"/cmd/x@"+oldest) // -n sends the same requests, but compiles nothing
	u.wantDownloaded(u.lib+"@"+oldest, u.dep+"@"+oldest)
}

// releaseNested returns steps that first add a module below lib, like gopls below golang.org/x/tools.
func releaseNested(then func(*user)) func(*user) {
	return func(u *user) {
		nested := newModule(u.lib+"/tool", nestedVersion, u.lib)
		nested.Files["go.mod"] += "require " + u.dep + " " + oldest + " // indirect\n"
		u.row.fake.Add(nested)
		u.row.oracle.proxy.Add(nested)
		then(u)
	}
}

func installNested(u *user) { u.goCmd("install", "-n", u.lib+"/tool/cmd/x@"+nestedVersion) }

func getNested(u *user) {
	u.goCmd("get", u.lib+"/tool/sub/pkg@"+nestedVersion)
	u.wantRequired(u.lib+"/tool@"+nestedVersion, u.lib+"@"+oldest, u.dep+"@"+oldest)
}

func tagAndInstallNested(u *user) {
	files := make(map[string]string)
	for name, content := range moduleFiles(u.private+"/tool", nestedVersion, u.private) {
		files["tool/"+name] = content
	}
	u.row.repos[u.private].Commit(files, "tool/"+nestedVersion)
	installPrivateNested(u)
}

func installPrivateNested(u *user) { u.goCmd("install", "-n", u.private+"/tool/cmd/x@"+nestedVersion) }

func downloadNewOnEachNode(u *user) {
	args := []string{"mod", "download"}
	for _, path := range u.row.pathsOnEachNode(u.lib) {
		u.row.fake.Add(newModule(path, oldest))
		args = append(args, path+"@"+oldest)
	}
	u.goCmd(args...)
}

func downloadNewPrivateOnEachNode(u *user) {
	args := []string{"mod", "download"}
	for _, path := range u.row.pathsOnEachNode(u.private) {
		u.row.push(path, oldest)
		args = append(args, path+"@"+oldest)
	}
	u.goCmd(args...)
}

func download(u *user) {
	u.checkOut()
	u.goCmd("mod", "download")
	u.wantDownloaded(u.lib+"@"+oldest, u.dep+"@"+oldest)
}

func downloadLatest(u *user) {
	u.goCmd("mod", "download", u.lib+"@"+latest, u.dep+"@"+oldest)
}

func build(u *user) {
	u.checkOut()
	u.goCmd("build", "./...")
	u.wantDownloaded(u.lib+"@"+oldest, u.dep+"@"+oldest)
}

func tidy(u *user) {
	u.checkOut()
	u.goCmd("mod", "tidy")
	u.wantRequired(u.lib+"@"+oldest, u.dep+"@"+oldest)
}

func tidyNewImport(u *user) {
	u.writeImport()
	u.goCmd("mod", "tidy")
	u.wantRequired(u.lib+"@"+latest, u.dep+"@"+oldest)
}

func getLatest(u *user) {
	u.goCmd("get", u.lib+"/sub/pkg@latest")
	u.wantRequired(u.lib+"@"+latest, u.dep+"@"+oldest)
}

func getOldest(u *user) { u.goCmd("get", u.lib+"/sub/pkg@"+oldest) }

func getParent(u *user) { u.goCmd("get", u.lib+"/cmd/x@latest") }

// getSplitPackage makes a module of a directory that its parent's latest version still has. The oracle selects
// the new module, or the parent if the proxy has not responded since.
func getSplitPackage(u *user) {
	nested := upstreamtest.Module{Path: u.lib + "/sub", Version: oldest, Files: map[string]string{"pkg/pkg.go": "package pkg\n"}}
	u.row.fake.Add(nested)
	if !losesProxy(u.row) {
		u.row.oracle.proxy.Add(nested)
	}
	u.goCmd("get", u.lib+"/sub/pkg@latest")
}

func getAnnouncedRelease(u *user) {
	u.row.release(u.modules, newTag)
	u.admin("refresh", u.lib+"/...") // a pattern only invalidates, as a webhook does
	u.goCmd("get", u.lib+"/sub/pkg@latest")
}

func upgrade(u *user) {
	u.checkOut()
	u.goCmd("get", "-u", "./...")
	u.wantRequired(u.lib+"@"+latest, u.dep+"@"+latest)
}

func listUpgrades(u *user) {
	u.checkOut()
	out := u.goCmd("list", "-m", "-u", "-f", "{{with .Update}}{{.Path}}@{{.Version}}{{end}}", "all")
	u.wantSet("the upgrades are", strings.Fields(out), u.lib+"@"+latest, u.dep+"@"+latest)
}

func installPrivate(u *user) {
	u.goCmd("install", "-n", u.private+"/cmd/x@"+oldest)
	u.wantDownloaded(u.private + "@" + oldest)
}

func downloadPrivate(u *user) {
	u.goCmd("mod", "download", u.private+"@"+oldest)
	u.wantDownloaded(u.private + "@" + oldest)
}

func downloadOldPrivate(u *user) {
	u.row.push(u.private, latest)
	downloadPrivate(u)
}

func getOldestPrivate(u *user) { u.goCmd("get", u.private+"/sub/pkg@"+oldest) }

func getLatestPrivate(u *user) { u.goCmd("get", u.private+"/sub/pkg@latest") }

func getSplitPrivatePackage(u *user) {
	u.row.repos[u.private].Commit(map[string]string{"sub/go.mod": "module " + u.private + "/sub\ngo 1.20\n"}, "sub/"+oldest)
	getLatestPrivate(u)
}

func getAnnouncedTag(u *user) {
	u.row.push(u.private, newTag)
	u.admin("refresh", u.private+"/...")
	getLatestPrivate(u)
}

func getNewTag(u *user) {
	u.row.push(u.private, newTag)
	u.goCmd("get", u.private+"/sub/pkg@"+newTag)
	u.wantRequired(u.private + "@" + newTag)
}

func getBranch(u *user) { wantBranchAt(u, u.row.push(u.private)) }

// getMovedBranch expects a new commit, or the last known one if the git host is unreachable.
func getMovedBranch(u *user) {
	if u.row.fault.loses(gitHost) {
		wantBranchAt(u, u.row.heads[u.private])
		return
	}
	getBranch(u)
}

func wantBranchAt(u *user, commit string) {
	u.goCmd("get", u.private+"@main")
	if got := u.goCmd("list", "-m", u.private); !strings.Contains(got, commit[:12]) {
		u.failf("selected %q, want commit %s", got, commit)
	}
}

// checkRules passes only if the ages are known, because a version of unknown age counts as young.
func checkRules(u *user) {
	u.checkOut()
	u.run(u.row.userSite, u.row.binary, "rules", "check", "--rules", minAgeRules(u.t, "20d"), "go.mod")
	u.failAs(errUnavailable, u.takeExit(1))
}

func publish(u *user) {
	u.row.oracle.proxy.Add(newModule(u.private, oldest))
	u.admin("publish", writeFiles(u.t, moduleFiles(u.private, oldest)), u.private+"@"+oldest)
	u.goCmd("get", u.private+"/sub/pkg@"+oldest)
	u.wantRequired(u.private + "@" + oldest)
}

func importPrivate(u *user) {
	m := newModule(u.private, oldest)
	files := make(map[string]string)
	for name, data := range harness.Files(upstreamtest.NewUnstarted(u.t, m), m) {
		files[name] = string(data)
	}
	u.admin("import", writeFiles(u.t, files))
	u.failAs(errRefused, u.takeExit(1))
	if !u.row.fault.loses(anyNode) {
		downloadPrivate(u)
	}
}

// importSecondBundle verifies modules from two bundles with one go command. The bundles have no module in common.
func importSecondBundle(u *user) {
	other := modulesOf("second-bundle")
	u.row.growSumdb(u.t, 1000)
	u.row.release(other, oldest)
	u.carryBundle(other.lib + "@" + oldest)
	u.goCmd("get", u.lib+"/sub/pkg@"+oldest, other.lib+"/sub/pkg@"+oldest)
	u.wantRequired(u.lib+"@"+oldest, u.dep+"@"+oldest, other.lib+"@"+oldest, other.dep+"@"+oldest)
}

func purge(u *user) {
	u.admin("purge", u.lib+"@"+oldest, "--reason", "test", "--yes")
	unconfirmed := u.takeExit(1)
	if !u.row.fault.loses(anyNode) {
		if status, _, err := systest.Get(u.row.cluster.Member(u.row.gateway), u.lib+"/@v/"+oldest+".zip"); status != http.StatusGone {
			u.failf("the purged zip has status %d, want 410: %v, %v", status, err, unconfirmed)
		}
	}
	u.failAs(errUnconfirmed, unconfirmed)
}
