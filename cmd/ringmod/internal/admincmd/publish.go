package admincmd

import (
	"archive/zip"
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	modzip "golang.org/x/mod/zip"
	"google.golang.org/protobuf/proto"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/gatewayclient"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/modules/modpack"
	"github.com/ringmod/ringmod/internal/rpc/wire"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// PublishOptions are the settings of Publish.
type PublishOptions struct {
	modpack.Options
	gatewayclient.Flags // without a gateway, Publish uses the node at Client.Addr

	DryRun bool
}

// Publish packs the files in dir and publishes them. version has the form MODULE@VERSION.
func (c *Client) Publish(ctx context.Context, dir, version string, opts PublishOptions) error {
	m, err := publishArguments(dir, version)
	if err != nil {
		return err
	}
	var gateway *publishGateway
	if opts.Gateway != "" && !opts.DryRun {
		if gateway, err = c.publishGateway(ctx, opts); err != nil {
			return err
		}
	}
	file, err := sysfile.NewTemp()
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	result, size, err := c.pack(ctx, file, m, dir, opts)
	if err != nil {
		return fmt.Errorf("packing %s: %s", dir, Sanitize(err.Error()))
	}
	c.printReport(result)
	if opts.DryRun {
		result.Outcome = ringmodv1.PublishOutcome_PUBLISH_OUTCOME_DRY_RUN
		return c.printOutcome(m, result)
	}

	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var resp *ringmodv1.PublishResponse
	if content := io.NewSectionReader(file, 0, size); gateway != nil {
		resp, err = gateway.put(ctx, m, content)
	} else {
		resp, err = c.publishAtNode(ctx, m, content)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", m, err)
	}
	c.printReport(resp)
	result.H1 = "" // report the hash that the cluster has
	proto.Merge(result, resp)
	return c.printOutcome(m, result)
}

func publishArguments(dir, version string) (m module.Version, err error) {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return m, settings.Usagef("%q is not a directory: ringmod publish DIR MODULE@VERSION", dir)
	}
	n, err := OneModule("publish DIR MODULE@VERSION", []string{version})
	if err != nil {
		return m, err
	}
	if n.Below || n.Target != "" || n.Version == "" {
		return m, settings.Usagef("specify the version to publish: ringmod publish DIR MODULE@VERSION")
	}
	if err := n.Canonical(); err != nil {
		return m, settings.Usagef("%w", err)
	}
	m = module.Version{Path: n.Path, Version: n.Version}
	return m, modpack.CheckVersion(m)
}

// pack writes the module zip to file. It returns a report (hash and files) and the zip's size.
func (c *Client) pack(ctx context.Context, file *sysfile.Temp, m module.Version, dir string, opts PublishOptions) (*ringmodv1.PublishResponse, int64, error) {
	contents, err := modpack.FromDir(ctx, m, dir, opts.Options)
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = contents.Close() }()
	if contents.GitError != nil {
		c.Warn("cannot read the git checkout, so files are read from disk and the hash may differ from the tag's: %v", contents.GitError)
	}
	if paths := replaced(dir); len(paths) > 0 {
		c.Warn("replace directives do not apply to users of this module: %s", JoinSanitized(paths))
	}
	if err := contents.WriteZip(ctx, file); err != nil {
		return nil, 0, err
	}
	size, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, 0, err
	}
	if size > modzip.MaxZipFile {
		return nil, 0, fmt.Errorf("the zip is larger than the go command accepts (%d MiB)", modzip.MaxZipFile>>20)
	}
	result := &ringmodv1.PublishResponse{}
	contents.Report(result, math.MaxInt)
	if opts.DryRun {
		result.Files = contents.Paths()
	}
	result.H1, err = hashZip(file, size)
	return result, size, err
}

func hashZip(r io.ReaderAt, size int64) (string, error) {
	z, err := zip.NewReader(r, size)
	if err != nil {
		return "", err
	}
	names := sliceutil.Map(z.File, func(f *zip.File) string { return f.Name })
	return dirhash.Hash1(names, func(name string) (io.ReadCloser, error) { return z.Open(name) })
}

// replaced returns the modules that dir's go.mod replaces. They are needed only for a warning, so
// it returns nil if the file is unreadable, invalid or larger than 1 MiB.
func replaced(dir string) (paths []string) {
	data, err := textfile.Limit{Bytes: 1 << 20}.ReadFile(filepath.Join(dir, "go.mod"))
	if err != nil {
		return nil
	}
	parsed, err := modfile.Parse("go.mod", data, nil)
	if err != nil {
		return nil
	}
	return sliceutil.Map(parsed.Replace, func(r *modfile.Replace) string { return r.Old.Path })
}

// Warn prints a warning to c.ErrOut.
func (c *Client) Warn(format string, args ...any) {
	fmt.Fprintf(c.ErrOut, "ringmod: %s\n", Sanitize(fmt.Sprintf(format, args...)))
}

func (c *Client) printReport(resp *ringmodv1.PublishResponse) {
	for _, line := range modpack.Lines(resp) {
		c.Warn("%s", line)
	}
}

func (c *Client) printOutcome(m module.Version, result *ringmodv1.PublishResponse) error {
	h1 := Sanitize(result.GetH1())
	err := c.Print(result, func() {
		switch result.GetOutcome() {
		case ringmodv1.PublishOutcome_PUBLISH_OUTCOME_DRY_RUN:
			for _, name := range result.GetFiles() {
				fmt.Fprintln(c.Out, name)
			}
			fmt.Fprintf(c.Out, "%s: dry run, %s\n", m, h1)
		case ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CREATED:
			fmt.Fprintf(c.Out, "%s: published, %s\n", m, h1)
		case ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CONFLICT:
		default:
			fmt.Fprintf(c.Out, "%s: already published, %s\n", m, h1)
		}
	})
	if err != nil || result.GetOutcome() != ringmodv1.PublishOutcome_PUBLISH_OUTCOME_CONFLICT {
		return err
	}
	return fmt.Errorf("%s: already exists with different content (%s); versions are immutable, so publish a new version", m, h1)
}

func (c *Client) publishAtNode(ctx context.Context, m module.Version, content io.Reader) (*ringmodv1.PublishResponse, error) {
	if err := c.PrivateGuard(ctx)(m.Path); err != nil {
		return nil, err
	}
	conn, err := c.Dial()
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	resp, err := wire.Publish(ctx, conn, m, content)
	if err != nil {
		err = conn.Explain(err)
	}
	return resp, err
}
