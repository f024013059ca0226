package store

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"

	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// stampFile reveals an index that does not belong with the rest of the data directory. It is
// overwritten after each transaction. Because it is not synced, it can only be behind the index.
//
//	stamp = transaction(8 bytes) inode(8 bytes) crc32c(4 bytes), little endian
//
// inode is that of the stamp itself while the index is open, and 0 after it is closed.
const stampFile = "index.stamp"

// stamp is an open stampFile. Its errors are ignored, because they only disable the check.
type stamp struct {
	file  *os.File // nil if it cannot be opened
	inode uint64
}

// openStamp returns the stamp of a directory and the transaction that it names. copiedInUse reports
// whether the directory is a copy of one that was open, whose files may be from different times.
func openStamp(dir string) (s stamp, transaction uint64, copiedInUse bool) {
	s.file, _ = sysfile.OpenFile(filepath.Join(dir, stampFile), os.O_CREATE|os.O_RDWR, fileMode)
	id, _ := stat(s.file)
	s.inode = id.inode
	value := make([]byte, 8+8+4)
	_, _ = s.file.ReadAt(value, 0)
	payload, err := unseal(stampFile, "", value)
	if err != nil {
		return s, 0, false
	}
	inode := binary.LittleEndian.Uint64(payload[8:])
	return s, binary.LittleEndian.Uint64(payload), inode != 0 && inode != s.inode
}

func (s stamp) write(transaction uint64) {
	payload := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, transaction), s.inode)
	_, _ = s.file.WriteAt(seal(stampFile, "", payload), 0)
}

var errCopiedInUse = errors.New("the data directory was copied while it was in use")
