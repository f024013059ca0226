package ports

import (
	"net"
	"testing"
)

// Without reservations, some of 500 ports would almost certainly be assigned twice.
func TestReservedPortIsUsableAndNeverAssignedAgain(t *testing.T) {
	t.Parallel()
	reserved := map[string]bool{}
	listen := func(addr string) string {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		return l.Addr().String()
	}
	for range 500 {
		addr := Reserve(t)
		if reserved[addr] {
			t.Fatalf("%s was reserved twice", addr)
		}
		reserved[listen(addr)] = true
		other := listen("127.0.0.1:0")
		if reserved[other] {
			t.Fatalf("%s is reserved or retired, but was assigned to a listener", other)
		}
		Retire(other)
		reserved[listen(other)] = true
	}
}
