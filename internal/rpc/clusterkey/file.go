package clusterkey

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"

	"github.com/ringmod/ringmod/internal/config/pemfile"
	"github.com/ringmod/ringmod/internal/config/textfile"
)

// A key file is one PEM block, so that a partly written file cannot be mistaken for one with fewer
// generations. The block holds a fileDER, followed by the SHA-256 hash of its encoding.
const (
	blockType     = "RINGMOD CLUSTER KEY"
	formatVersion = 1
)

type fileDER struct {
	Version     int
	Series      []byte
	Active      int // a generation's number
	Generations []generationDER
}

type generationDER struct {
	Number       int
	Root, Issuer []byte
	Signer       []byte // PKCS #8
	GossipKey    []byte
}

// Errors that Parse and CheckMode wrap.
var (
	ErrNotKey        = errors.New("is not a cluster key: use node.key, gateway.key or operator.key from 'ringmod init'")
	ErrDamaged       = errors.New("is damaged: copy it again from the directory of 'ringmod init'")
	ErrNewerFormat   = errors.New("was written by a newer release: upgrade ringmod on this machine")
	ErrWorldReadable = errors.New("is accessible to all users: run chmod o= on it, or set defaultMode: 0440 for a Kubernetes Secret")
)

// Encode returns the text of k's file.
func (k *Key) Encode() ([]byte, error) {
	data, err := k.marshal()
	if err != nil {
		return nil, err
	}
	// The description comes last: if line breaks are lost, it must not comment out the block.
	return fmt.Appendf(seal(data), "# %s\n", k), nil
}

func (k *Key) marshal() ([]byte, error) {
	file := fileDER{Version: formatVersion, Series: k.Series[:], Active: k.Active.Number}
	for _, g := range k.Generations {
		der := generationDER{Number: g.Number, GossipKey: g.GossipKey}
		if !g.External() {
			signer, err := x509.MarshalPKCS8PrivateKey(g.Signer)
			if err != nil {
				return nil, err
			}
			der.Root, der.Issuer, der.Signer = g.Root.Raw, g.Issuer.Raw, signer
		}
		file.Generations = append(file.Generations, der)
	}
	return asn1.Marshal(file)
}

func seal(data []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: withChecksum(data)})
}

func withChecksum(data []byte) []byte {
	sum := sha256.Sum256(data)
	return slices.Concat(data, sum[:])
}

// Read parses a key file, and checks its mode.
func Read(name string) (*Key, error) {
	text, err := textfile.PEM.ReadFile(name)
	if err != nil {
		return nil, err
	}
	k, err := Parse(name, text)
	if err != nil {
		return nil, err
	}
	return k, CheckMode(name)
}

// CheckMode returns an error if users outside the file's group have access to it.
func CheckMode(name string) error {
	if info, err := os.Stat(name); err == nil && runtime.GOOS != "windows" && info.Mode()&0o006 != 0 {
		return fmt.Errorf("%s %w", name, ErrWorldReadable)
	}
	return nil
}

// Parse parses the text of a key file, with the tolerance of package pemfile. name is the file name
// for errors. It does not check whether the key has expired.
func Parse(name string, text []byte) (*Key, error) {
	blocks, err := pemfile.Blocks(text, blockType)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s %w (it is truncated, or not valid base64)", name, ErrDamaged)
	case len(blocks) == 0 && isAutomatic(text):
		return nil, fmt.Errorf("%s %w", name, ErrAutomatic)
	case len(blocks) == 0:
		return nil, fmt.Errorf("%s %w", name, ErrNotKey)
	case len(blocks) > 1:
		return nil, fmt.Errorf("%s %w (it contains %d keys instead of one)", name, ErrDamaged, len(blocks))
	}
	k, err := decode(blocks[0])
	switch {
	case errors.Is(err, ErrNewerFormat):
		return nil, fmt.Errorf("%s %w", name, err)
	case err != nil:
		return nil, fmt.Errorf("%s %w (%w)", name, ErrDamaged, err)
	}
	return k, nil
}

func decode(block []byte) (*Key, error) {
	data := block[:max(0, len(block)-sha256.Size)]
	if sum := sha256.Sum256(data); !bytes.Equal(sum[:], block[len(data):]) {
		return nil, errors.New("wrong checksum")
	}
	var header struct{ Version int } // encoding/asn1 ignores the remaining fields
	if _, err := asn1.Unmarshal(data, &header); err == nil && header.Version > formatVersion {
		return nil, ErrNewerFormat
	}
	var file fileDER
	if _, err := asn1.Unmarshal(data, &file); err != nil || len(file.Series) != seriesLen {
		return nil, errors.New("invalid encoding")
	}
	k := &Key{Series: [seriesLen]byte(file.Series)}
	if n := len(file.Generations); n < 1 || n > 2 {
		return nil, fmt.Errorf("%d generations", n)
	}
	for _, der := range file.Generations {
		g, err := decodeGeneration(der)
		if err != nil {
			return nil, fmt.Errorf("generation %d: %w", der.Number, err)
		}
		k.Generations = append(k.Generations, g)
		if g.Number == file.Active {
			k.Active = g
		}
	}
	return k, k.complete()
}

func decodeGeneration(der generationDER) (g *Generation, err error) {
	g = &Generation{Number: der.Number}
	if der.Number < 1 || der.Number >= math.MaxInt32 {
		return nil, errors.New("invalid number")
	}
	if der.Number == 1 && len(der.Root) == 0 {
		return g, nil
	}
	if g.Root, err = x509.ParseCertificate(der.Root); err != nil {
		return nil, err
	}
	if g.Issuer, err = x509.ParseCertificate(der.Issuer); err != nil {
		return nil, err
	}
	if err := g.Issuer.CheckSignatureFrom(g.Root); err != nil {
		return nil, err
	}
	signer, _ := x509.ParsePKCS8PrivateKey(der.Signer)
	private, ok := signer.(*ecdsa.PrivateKey)
	if !ok || !private.PublicKey.Equal(g.Issuer.PublicKey) {
		return nil, errors.New("the private key does not match its certificate")
	}
	g.Signer = private
	if _, role := Scope(g.Issuer); role == Node {
		if g.GossipKey = der.GossipKey; len(g.GossipKey) != gossipKeyLen {
			return nil, errors.New("invalid gossip key")
		}
	}
	return g, nil
}

// complete sets the cluster and the role of a decoded key, and checks that its generations agree.
func (k *Key) complete() error {
	oldest, newest := k.Generations[0], k.Newest()
	if k.Active == nil || newest.External() || newest.Number != oldest.Number+len(k.Generations)-1 {
		return errors.New("inconsistent generations")
	}
	if k.Cluster, k.Role = Scope(newest.Issuer); !slices.Contains(Roles(), k.Role) {
		return errors.New("unknown role")
	}
	if oldest.External() {
		return nil
	}
	if cluster, role := Scope(oldest.Issuer); cluster != k.Cluster || role != k.Role {
		return errors.New("the generations belong to different clusters or roles")
	}
	return nil
}
