package store

import (
	"encoding/binary"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// Draft is a small object that is waiting to be committed.
type Draft struct {
	Name string
	Data []byte
	Proof
}

// journalDir is the subdirectory for journal files. Each file is a sequence of drafts:
//
//	draft = length(uvarint) journalVersion name(string) h1(string) verified(1 byte) data crc32c(4 bytes)
const (
	journalDir     = "journal"
	journalVersion = 1
)

// Journal keeps small uncommitted objects (see Draft) on disk, so that they can be recovered after
// the process is killed. It is not synced, so a power failure may lose them. It never waits for
// space: on a full or failing disk, drafts are not journaled.
type Journal struct {
	disk     *Disk
	files    []string
	last     *os.File
	reserved int64
}

// Journal returns a new, empty journal.
func (d *Disk) Journal() *Journal { return &Journal{disk: d} }

// Drafts returns the drafts that the previous process did not commit, and a journal that owns their
// files. The caller should call Journal.End after committing them.
func (d *Disk) Drafts() ([]Draft, *Journal) {
	j := d.Journal()
	var drafts []Draft
	files, _ := os.ReadDir(filepath.Join(d.dir, journalDir))
	for _, file := range files {
		path := filepath.Join(d.dir, journalDir, file.Name())
		data, err := sysfile.ReadFile(path)
		if err != nil || !j.reserve(int64(len(data))) {
			_ = sysfile.Remove(path)
		} else {
			j.files = append(j.files, path)
		}
		for _, draft := range decodeDrafts(data) {
			if _, err := d.Stat(draft.Name); err != nil && !d.purged(draft.Name) {
				drafts = append(drafts, draft)
			}
		}
	}
	return drafts, j
}

func (j *Journal) reserve(n int64) bool {
	if !j.disk.budget.reserveSpare(n) {
		return false
	}
	j.reserved += n
	j.disk.budget.wrote(n)
	return true
}

// Write appends a draft, on a best-effort basis. It does nothing if j is nil.
func (j *Journal) Write(o Draft) {
	if j == nil || j.disk.ReadOnly() != nil {
		return
	}
	b := o.encode()
	if !j.reserve(int64(len(b))) {
		return
	}
	err := j.disk.step("journal")
	if err == nil {
		err = j.open()
	}
	if err == nil {
		_, err = j.last.Write(b)
	}
	_ = j.disk.checkWriteError(err)
}

func (j *Journal) open() error {
	if j.last != nil {
		return nil
	}
	dir := filepath.Join(j.disk.dir, journalDir)
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return err
	}
	f, err := sysfile.CreateTemp(dir, "")
	if err == nil {
		j.last, j.files = f, append(j.files, f.Name())
	}
	return err
}

// End deletes the journal's files. Call it once the drafts have been committed or given up.
func (j *Journal) End() {
	if j == nil {
		return
	}
	if j.last != nil {
		_ = j.last.Close()
	}
	for _, path := range j.files {
		_ = sysfile.Remove(path)
	}
	j.disk.budget.release(j.reserved, j.reserved)
	*j = Journal{disk: j.disk}
}

func (o Draft) encode() []byte {
	b := make([]byte, 0, len(o.Data)+len(o.Name)+128)
	b = table.AppendBool(table.AppendText(table.AppendText(append(b, journalVersion), o.Name), o.H1), o.Verified)
	b = seal(journalDir, "", append(b, o.Data...))
	return append(binary.AppendUvarint(nil, uint64(len(b))), b...)
}

func decodeDraft(b []byte) (Draft, error) {
	payload, err := unseal(journalDir, "", b)
	if err != nil {
		return Draft{}, err
	}
	d := table.Decoder{Rest: payload}
	d.Version(journalVersion)
	o := Draft{Name: d.Text(), Proof: Proof{H1: d.Text(), Verified: d.Bool()}}
	if d.Bad {
		return Draft{}, errCodec
	}
	o.Data = d.Rest
	return o, nil
}

// decodeDrafts returns the drafts before the first truncated or corrupt one. Their Data aliases b.
func decodeDrafts(b []byte) (drafts []Draft) {
	for d := (table.Decoder{Rest: b}); len(d.Rest) > 0; {
		o, err := decodeDraft(d.Bytes(int(d.Uvarint())))
		if err != nil {
			break
		}
		drafts = append(drafts, o)
	}
	return drafts
}
