package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/ringmod/ringmod/internal/cluster/coverage"
	"github.com/ringmod/ringmod/internal/cluster/purge"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// Backup writes the cluster's state to a file, or to c.Out if name is "-". Unless partial is set, every node must contribute.
func (c *Client) Backup(ctx context.Context, name string, partial bool) error {
	if name == "-" {
		return c.backupToOutput(ctx, partial)
	}
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		return settings.Usagef("%s is not a regular file; name the file to write, or - for standard output", name)
	}
	if linked, err := filepath.EvalSymlinks(name); err == nil {
		name = linked
	}
	previous, err := readPrevious(name)
	if err != nil {
		return fmt.Errorf("%s was not replaced: %w; use another name", name, err)
	}
	var summary *ringmodv1.BackupResponse
	err = sysfile.FillAtomic(name, 0o600, func(file io.Writer) (err error) {
		summary, err = c.streamBackup(ctx, file, previous, partial)
		return err
	})
	if err != nil {
		return fmt.Errorf("%s was not written: %w", name, err)
	}
	_ = sysfile.SyncDir(filepath.Dir(name)) // not every file system supports it
	return c.Print(summary, func() {
		fmt.Fprintf(c.Out, "Saved the state of cluster %s in %s. It contains no modules or keys.\n", Sanitize(summary.GetHeader().GetCluster()), name)
		c.warnPartialBackup(summary)
	})
}

// backupToOutput writes nothing unless the backup is complete, and does not let a slow reader stall the nodes.
func (c *Client) backupToOutput(ctx context.Context, partial bool) error {
	if c.JSON || IsTerminal(c.Out) {
		return settings.Usagef("a backup is binary: redirect the output, and omit --json")
	}
	file, err := sysfile.NewTemp()
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	summary, err := c.streamBackup(ctx, file, previousBackup{}, partial)
	if err != nil {
		return fmt.Errorf("no backup was written: %w", err)
	}
	c.warnPartialBackup(summary)
	_, err = io.Copy(c.Out, io.NewSectionReader(file, 0, math.MaxInt64))
	return err
}

func (c *Client) streamBackup(ctx context.Context, w io.Writer, previous previousBackup, partial bool) (*ringmodv1.BackupResponse, error) {
	summary := &ringmodv1.BackupResponse{}
	open := func(ctx context.Context, conn *Conn) (grpc.ServerStreamingClient[ringmodv1.BackupResponse], error) {
		return ringmodv1.NewBackupServiceClient(conn).Backup(ctx, &ringmodv1.BackupRequest{})
	}
	err := writeBackup(w, func(write backupVisitor) error {
		return watchStream(ctx, c, open, func(part *ringmodv1.BackupResponse) error {
			summarizeBackup(summary, part)
			if part.GetCoverage().GetPartial() && !partial {
				return fmt.Errorf("%s; use --partial to back up the other nodes", coverage.Describe(part.GetCoverage()))
			}
			return cmp.Or(previous.compare(part), write(part))
		})
	})
	return summary, err
}

// summarizeBackup adds what a part says about the whole backup to summary.
func summarizeBackup(summary, part *ringmodv1.BackupResponse) {
	summary.Header, summary.Coverage = cmp.Or(summary.GetHeader(), part.GetHeader()), part.GetCoverage()
}

// CheckBackup reads a whole backup without contacting a cluster. It fails if the backup is damaged or partial.
func (c *Client) CheckBackup(name string, stdin io.Reader) error {
	summary := &ringmodv1.BackupResponse{}
	err := visitBackup(name, stdin, func(part *ringmodv1.BackupResponse) error {
		summarizeBackup(summary, part)
		return nil
	})
	if err != nil {
		return err
	}
	if summary.GetCoverage().GetPartial() {
		err = fmt.Errorf("the backup is partial: %s", coverage.Describe(summary.GetCoverage()))
	}
	return cmp.Or(c.Print(summary, func() {
		h := summary.GetHeader()
		fmt.Fprintf(c.Out, "The backup of cluster %s as of %s is intact.\n", Sanitize(h.GetCluster()), h.GetTime().AsTime().Format(time.RFC3339))
	}), err)
}

// previousBackup keeps a scheduled backup of a rebuilt cluster from replacing the file that it has yet to restore.
type previousBackup struct {
	header *ringmodv1.BackupHeader // nil if there is no usable file
	purges map[string]bool         // in force, and not in the new backup so far
}

func readPrevious(name string) (previousBackup, error) {
	p := previousBackup{purges: make(map[string]bool)}
	file, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err != nil {
		return p, err
	}
	defer func() { _ = file.Close() }()
	info, err := file.Stat()
	if err != nil || info.Size() == 0 {
		return p, err
	}
	var state purge.State
	err = readBackup(file, info.Size(), func(part *ringmodv1.BackupResponse) error {
		p.header = cmp.Or(p.header, part.GetHeader())
		for _, encoded := range part.GetTombstones() {
			if t, err := purge.Decode(encoded); err == nil {
				t.Made = t.Made.Add(time.Until(part.GetTime().AsTime()))
				state.Tombstones = append(state.Tombstones, t)
			}
		}
		return nil
	})
	set := purge.Restore(state)
	for _, t := range state.Tombstones {
		if found, ok := set.Find(t.Name.Name); ok {
			p.purges[found.Name.Name] = true
		}
	}
	if errors.Is(err, errDamagedBackup) {
		return p, nil
	}
	return p, err
}

// compare returns an error if a part of the new backup shows that the cluster lacks the previous one's state.
func (p previousBackup) compare(part *ringmodv1.BackupResponse) error {
	for _, t := range part.GetTombstones() {
		delete(p.purges, t.GetName())
	}
	if p.header != nil && part.GetHeader().GetOrigin() > p.header.GetTime().AsTime().UnixMilli() || part.GetCoverage() != nil && len(p.purges) > 0 {
		return errors.New("it has state that this cluster lacks; restore it first, or use another name")
	}
	return nil
}

func (c *Client) warnPartialBackup(last *ringmodv1.BackupResponse) {
	if last.GetCoverage().GetPartial() {
		fmt.Fprintf(c.ErrOut, "Warning: the backup is partial: %s.\n", coverage.Describe(last.GetCoverage()))
	}
}

// Restore merges a backup into the cluster. Unless force is set, it must be of the same cluster.
func (c *Client) Restore(ctx context.Context, name string, stdin io.Reader, force bool) error {
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	var (
		header *ringmodv1.BackupHeader
		node   string
	)
	total := &ringmodv1.RestoreResponse{Coverage: coverage.New()}
	err = visitBackup(name, stdin, func(part *ringmodv1.BackupResponse) error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		var at peer.Peer
		r, err := ringmodv1.NewBackupServiceClient(conn).Restore(ctx, &ringmodv1.RestoreRequest{Part: part, Force: force}, grpc.Peer(&at))
		switch {
		case err != nil && header == nil:
			return conn.Explain(err)
		case err != nil:
			return fmt.Errorf("the restore is incomplete, so repeat it: %w", conn.Explain(err))
		case node != "" && node != at.Addr.String(): // the earlier parts may not have been replicated
			return fmt.Errorf("the restore is incomplete, so repeat it: the connection to %s was lost", node)
		}
		header, node, total.AddedPrivate = cmp.Or(header, part.GetHeader()), at.Addr.String(), cmp.Or(total.GetAddedPrivate(), r.GetAddedPrivate())
		coverage.Merge(total.GetCoverage(), r.GetCoverage())
		total.RestoredSettings = total.GetRestoredSettings() || r.GetRestoredSettings()
		total.Conflicts = append(total.Conflicts, r.GetConflicts()...)
		c.warnPartialBackup(part)
		return nil
	})
	if err != nil {
		return err
	}
	slices.Sort(total.GetConflicts())
	total.Conflicts = slices.Compact(total.GetConflicts())
	if len(total.GetConflicts()) > 0 {
		err = fmt.Errorf("the cluster already had other content for %s: purge each version, lift the purge, and import the content to keep",
			Sanitize(strings.Join(total.GetConflicts(), ", ")))
	}
	if total.GetCoverage().GetPartial() {
		err = errors.Join(err, fmt.Errorf("repeat the restore when all nodes are up: %s", coverage.Describe(total.GetCoverage())))
	}
	return cmp.Or(c.Print(total, func() {
		fmt.Fprintf(c.Out, "Restored the state of cluster %s as of %s.\n", Sanitize(header.GetCluster()), header.GetTime().AsTime().Format(time.RFC3339))
		fmt.Fprintln(c.Out, "If the cluster was rebuilt, repeat later purges. Later downloads are unknown, so 'ringmod uses' and 'vuln' are partial until 'ringmod forget --lost-downloads'.")
		if total.GetRestoredSettings() {
			fmt.Fprintln(c.Out, "Restored tokens read no private module yet. Run 'ringmod settings apply' with the current --auth-file and --rules, or off for none. To keep those of the backup, run 'ringmod settings confirm'.")
		}
		if added := total.GetAddedPrivate(); added != "" {
			fmt.Fprintf(c.Out, "Add %s to --private on the nodes. Until then, they do not fetch those modules.\n", Sanitize(added))
		}
	}), err)
}
