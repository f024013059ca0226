package clone

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/ringmod/ringmod/internal/modules/gitobj"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

const (
	manifestFile = "manifest.json"
	// maxPacks is the number of packs at which all but the largest are combined. Git searches them one by one.
	maxPacks = 48
)

// packExtensions has the files of a pack in the order in which they are added. Git finds a pack by its index.
var packExtensions = []string{".pack", ".idx"}

// manifest describes a clone. Every commit in its packs has its whole tree there, but not necessarily its parents.
type manifest struct {
	Packs    []string // file names without an extension
	Single   []string // recently fetched commits whose history may be missing
	Complete []string // the tips of the history that is present, most recently fetched last
}

// packSet is the packs of a git clone.
type packSet struct {
	mu       sync.Mutex
	format   gitobj.Format
	manifest manifest
	verified map[string]fs.FileInfo // by path, as of when the file was known to be intact; nil until loaded
}

func (c *Clone) objectsDir() string { return filepath.Join(c.Dir, "objects") }

func packFile(repo, name string) string { return filepath.Join(repo, "objects", "pack", name) }

// Verify checks that c is an intact git clone. It must succeed before the methods that read or fetch objects
// are called. It reads only the packs that this process has not seen in their present state.
func (c *Clone) Verify(format gitobj.Format) error {
	p := &c.packs
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.verified == nil {
		if err := c.loadManifest(); err != nil {
			return err
		}
		p.format, p.verified = format, map[string]fs.FileInfo{}
	}
	if format != p.format {
		return fmt.Errorf("%w: the repository has changed its hash function", errDamaged)
	}
	for _, pack := range p.manifest.Packs {
		for _, ext := range packExtensions {
			if err := p.verify(packFile(c.Dir, pack+ext)); err != nil {
				return err
			}
		}
	}
	return nil
}

// loadManifest reads the manifest, and removes the packs that a crash has left without an entry.
func (c *Clone) loadManifest() error {
	data, err := sysfile.ReadFile(filepath.Join(c.Dir, manifestFile))
	if err == nil && json.Unmarshal(data, &c.packs.manifest) != nil {
		return fmt.Errorf("%w: %s is malformed", errDamaged, manifestFile)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(packFile(c.Dir, ""), 0o700); err != nil {
		return err
	}
	return c.removeUnlisted()
}

func (c *Clone) removeUnlisted() error {
	defer c.Measure()
	files, err := os.ReadDir(packFile(c.Dir, ""))
	for _, file := range files {
		if pack, _, _ := strings.Cut(file.Name(), "."); !slices.Contains(c.packs.manifest.Packs, pack) {
			name := packFile(c.Dir, file.Name())
			delete(c.packs.verified, name)
			err = errors.Join(err, os.Remove(name))
		}
	}
	return err
}

// verify checks a pack or index, each of which ends with the hash of the preceding bytes.
func (p *packSet) verify(name string) error {
	info, err := os.Stat(name)
	if err != nil {
		return err
	}
	if known := p.verified[name]; known != nil && known.Size() == info.Size() && known.ModTime().Equal(info.ModTime()) {
		return nil
	}
	file, err := sysfile.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	sum := p.format.New()
	if _, err := io.CopyN(sum, file, max(0, info.Size()-int64(sum.Size()))); err != nil {
		return fmt.Errorf("hashing %s: %w", filepath.Base(name), err)
	}
	if trailer, err := io.ReadAll(file); err != nil || !bytes.Equal(trailer, sum.Sum(nil)) {
		return cmp.Or(err, fmt.Errorf("%w: %s is corrupt", errDamaged, filepath.Base(name)))
	}
	p.verified[name] = info
	return nil
}

// Borrow returns a temporary repository with the objects of c. The caller must close it.
func (c *Clone) Borrow() (*gitobj.Repo, error) {
	dir, err := os.MkdirTemp(c.set.cfg.Scratch, "")
	if err != nil {
		return nil, fmt.Errorf("creating a scratch repository: %w", err)
	}
	return c.BorrowAt(dir)
}

// BorrowAt is like Borrow, but creates the repository in dir.
func (c *Clone) BorrowAt(dir string) (*gitobj.Repo, error) {
	return gitobj.Create(dir, c.objectsDir(), c.packs.format)
}

func (c *Clone) currentManifest() manifest {
	c.packs.mu.Lock()
	defer c.packs.mu.Unlock()
	return c.packs.manifest
}

// adopt moves the packs of a temporary repository to c, and saves the manifest. update makes the other changes to that,
// and must not modify its slices in place.
func (c *Clone) adopt(from *gitobj.Repo, update func(*manifest)) error {
	files, err := os.ReadDir(packFile(from.Dir, ""))
	if err != nil {
		return fmt.Errorf("listing new packs: %w", err)
	}
	p := &c.packs
	p.mu.Lock()
	defer p.mu.Unlock()
	next := p.manifest
	update(&next)
	for _, file := range files {
		pack, isPack := strings.CutSuffix(file.Name(), ".pack")
		if !isPack || slices.Contains(next.Packs, pack) { // a pack is named by its hash
			continue
		}
		for _, ext := range packExtensions {
			name := packFile(c.Dir, pack+ext)
			if err := os.Rename(packFile(from.Dir, pack+ext), name); err != nil {
				return fmt.Errorf("moving a pack into the clone: %w", err)
			}
			if p.verified[name], err = os.Stat(name); err != nil {
				return fmt.Errorf("checking a moved pack: %w", err)
			}
		}
		next.Packs = append(slices.Clip(next.Packs), pack)
	}
	return c.save(next)
}

// save replaces the manifest. c.packs.mu must be held.
func (c *Clone) save(next manifest) error {
	data, err := json.Marshal(next)
	if err != nil {
		return fmt.Errorf("encoding the clone's manifest: %w", err)
	}
	if err := sysfile.WriteAtomic(filepath.Join(c.Dir, manifestFile), data, 0o600); err != nil {
		return fmt.Errorf("saving the clone's manifest: %w", err)
	}
	c.packs.manifest = next
	_ = c.removeUnlisted() // Windows cannot remove a pack that git is reading, and the next call tries again
	return nil
}

// combinePacks replaces all packs but the largest with one. A git that is reading them finds the new pack.
func (c *Clone) combinePacks(ctx context.Context) error {
	packs := slices.Clone(c.currentManifest().Packs)
	slices.SortFunc(packs, func(a, b string) int {
		return cmp.Compare(sizeOf(packFile(c.Dir, b+".pack")), sizeOf(packFile(c.Dir, a+".pack")))
	})
	packs = packs[1:]
	repo, err := c.Borrow()
	if err != nil {
		return err
	}
	defer func() { _ = repo.Close() }()
	if err := writePack(ctx, repo, sliceutil.Map(packs, func(name string) string { return name + ".pack" }), "--stdin-packs", "--window=0"); err != nil {
		return err
	}
	return c.adopt(repo, func(m *manifest) {
		m.Packs = sliceutil.Filter(m.Packs, func(name string) bool { return !slices.Contains(packs, name) })
	})
}

// packLooseObjects packs the objects that a host with git's dumb protocol has sent one by one.
func packLooseObjects(ctx context.Context, repo *gitobj.Repo) error {
	loose, err := fs.Glob(os.DirFS(filepath.Join(repo.Dir, "objects")), "??/*")
	if err != nil || len(loose) == 0 {
		return err
	}
	return writePack(ctx, repo, sliceutil.Map(loose, func(name string) string { return strings.Replace(name, "/", "", 1) }))
}

func writePack(ctx context.Context, repo *gitobj.Repo, input []string, flags ...string) error {
	cmd := repo.Git(slices.Concat([]string{"pack-objects", "-q", "--delta-base-offset"}, flags, []string{packFile(repo.Dir, "pack")})...)
	cmd.Stdin = strings.NewReader(strings.Join(input, "\n") + "\n")
	return cmd.Run(ctx)
}
