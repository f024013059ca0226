package autokey

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/windows"
)

// serviceDirs returns the configuration directories of the accounts that run services, and the
// data directory of the installation guide.
func serviceDirs() []string {
	var dirs []string
	root := cmp.Or(os.Getenv("SystemRoot"), `C:\Windows`)
	for _, profile := range []string{
		`System32\config\systemprofile`, `ServiceProfiles\LocalService`, `ServiceProfiles\NetworkService`, `ServiceProfiles\ringmod`,
	} {
		dirs = append(dirs, filepath.Join(root, profile, `AppData\Roaming\ringmod`))
	}
	return append(dirs, `C:\ringmod\data`)
}

// createPrivate creates a file for this account, the system and administrators. It would otherwise
// inherit the access list of its directory, which outside a profile lets all users read.
func createPrivate(name string) (*os.File, error) {
	user, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return nil, err
	}
	access, err := windows.SecurityDescriptorFromString("D:P(A;;FA;;;SY)(A;;FA;;;BA)(A;;FA;;;" + user.User.Sid.String() + ")")
	if err != nil {
		return nil, err
	}
	path, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return nil, err
	}
	attributes := &windows.SecurityAttributes{SecurityDescriptor: access}
	attributes.Length = uint32(unsafe.Sizeof(*attributes))
	handle, err := windows.CreateFile(path, windows.GENERIC_WRITE, 0, attributes, windows.CREATE_NEW, windows.FILE_ATTRIBUTE_NORMAL, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "create", Path: name, Err: err}
	}
	return os.NewFile(uintptr(handle), name), nil
}

// Owners are not checked on Windows, where other users cannot create files in a profile.

func isOwn(fs.FileInfo) bool { return true }

func sameOwner(_, _ fs.FileInfo) bool { return true }

func checkHome(string) error { return nil }
