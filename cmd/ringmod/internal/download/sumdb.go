package download

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/modcache"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/modlist"
	"github.com/ringmod/ringmod/cmd/ringmod/internal/proxyclient"
	"github.com/ringmod/ringmod/internal/config/goenv"
	ownsumdb "github.com/ringmod/ringmod/internal/source/sumdb"
	"github.com/ringmod/ringmod/internal/textfmt"
)

// ErrForkedSumdb means that the checksum database has signed two trees that contradict each other.
var ErrForkedSumdb = errors.New("SECURITY ERROR: the checksum database contradicts its earlier responses; see 'go help module-auth'")

var errConflict = fmt.Errorf("%w with a single hash: the lines for this version conflict", ErrNoSum)

// expectedSum returns the hash that the go command would require of a file, which is named as in
// go.sum. Its sources are go.sum and then the checksum database. The error matches ErrNoSum.
//
// A lookup reveals the module's name, so the caller must already have its go.mod file.
func (d *Downloader) expectedSum(file module.Version) (sum, error) {
	listed, ok := d.sums[file]
	mode := d.Env.flag("mod")
	switch {
	case listed.hash != "":
		return listed, nil
	case ok:
		return sum{}, errConflict
	case mode == "vendor",
		mode == "readonly" && !d.Env.inWorkspace() && strings.HasSuffix(file.Version, "/go.mod"),
		file.Path == modlist.ToolchainPath: // no setting exempts it from the checksum database
		return sum{}, ErrNoSum
	case d.Env.GOSUMDB == "off" || module.MatchPrefixPatterns(d.Env.GONOSUMDB, file.Path):
		return sum{hash: modcache.AnySum}, nil
	}
	found, err := d.lookUp(file)
	if err != nil {
		return sum{}, fmt.Errorf("%w, and the checksum database lookup failed: %w", ErrNoSum, err)
	}
	return found, nil
}

// newLookup returns a function that looks up a file's hash in GOSUMDB, and verifies the proof.
func (d *Downloader) newLookup(ctx context.Context) func(module.Version) (sum, error) {
	spec, err := ownsumdb.ParseSpec(d.Env.GOSUMDB)
	configDir := goenv.SumdbDir(d.Env.GOPATH)
	if err == nil && (spec.Off() || configDir == "") {
		err = errors.New("GOSUMDB or GOPATH is invalid")
	}
	if err != nil {
		return func(module.Version) (sum, error) { return sum{}, err }
	}
	client := sumdb.NewClient(&sumdbOps{
		ctx: ctx, key: spec.Key, configDir: configDir, cache: d.cache, abort: d.abort,
		remote: sync.OnceValues(func() (*proxyclient.Sumdb, error) { return d.proxies.Sumdb(ctx, spec.Name, spec.URL) }),
	})
	return func(file module.Version) (sum, error) {
		lines, err := client.Lookup(file.Path, file.Version)
		if err != nil {
			return sum{}, err
		}
		found := sums{}
		found.add(spec.Name, strings.Join(lines, "\n"))
		if found[file].hash == "" {
			return sum{}, errors.New("the record has no hash for the file")
		}
		return found[file], nil
	}
}

// sumdbOps is a sumdb.ClientOps that uses the go command's files. Both therefore detect a fork of
// the same tree, and the go command verifies the lookups again without requests.
type sumdbOps struct {
	ctx       context.Context //nolint:containedctx // sumdb.ClientOps methods take no context
	key       string
	configDir string
	cache     *modcache.Cache
	remote    func() (*proxyclient.Sumdb, error)
	abort     context.CancelCauseFunc
}

func (o *sumdbOps) ReadRemote(path string) ([]byte, error) {
	remote, err := o.remote()
	if err != nil {
		return nil, err
	}
	return remote.Get(o.ctx, path)
}

func (o *sumdbOps) ReadConfig(file string) (data []byte, err error) {
	if file == "key" {
		return []byte(o.key), nil
	}
	err = o.transformConfig(file, func(current []byte) ([]byte, error) {
		data = current
		return current, nil
	})
	return data, err
}

func (o *sumdbOps) WriteConfig(file string, old, head []byte) error {
	conflict := false
	err := o.transformConfig(file, func(current []byte) ([]byte, error) {
		if conflict = len(current) > 0 && !bytes.Equal(current, old); conflict {
			return current, nil
		}
		return head, nil
	})
	if err == nil && conflict {
		return sumdb.ErrWriteConflict // the client does not unwrap errors
	}
	return err
}

func (o *sumdbOps) transformConfig(file string, change func([]byte) ([]byte, error)) error {
	name := filepath.Join(o.configDir, file)
	if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		return err
	}
	return modcache.Transform(o.ctx, name, change)
}

func (o *sumdbOps) ReadCache(file string) ([]byte, error) { return o.cache.SumdbFile(file) }

// WriteCache ignores errors, because the go command fetches a missing file again.
func (o *sumdbOps) WriteCache(file string, data []byte) { _ = o.cache.AddSumdbFile(file, data) }

func (o *sumdbOps) Log(string) {}

func (o *sumdbOps) SecurityError(evidence string) {
	o.abort(fmt.Errorf("%w: %s", ErrForkedSumdb, textfmt.Line(evidence, 4000)))
}
