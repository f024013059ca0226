// Package pemfile reads PEM certificates and private keys.
//
// It tolerates byte order marks, UTF-16, indentation, missing line breaks and any certificate
// order. It rejects a damaged block instead of skipping it. Each error is one line that names the
// file and, where possible, gives a command that converts the file.
package pemfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

const keySuffix = "PRIVATE KEY" // the suffix of every PEM block type that holds a private key

// file is the parsed content of a PEM file.
type file struct {
	name  string
	certs [][]byte // DER
	key   *block   // the first private key, or nil
	other string   // the type of a block that is neither in certs nor key, for error messages
}

// Certificates parses the certificates in data. name is the file name for error messages.
func Certificates(name string, data []byte) ([]*x509.Certificate, error) {
	f, err := parseFile(name, data)
	if err != nil {
		return nil, err
	}
	if len(f.certs) == 0 {
		return nil, f.missingError("certificate")
	}
	all := make([]*x509.Certificate, len(f.certs))
	for i, der := range f.certs {
		if all[i], err = x509.ParseCertificate(der); err != nil {
			return nil, fmt.Errorf("%s: certificate %d: %w", name, i+1, err)
		}
	}
	return all, nil
}

// Pair returns the certificate in cert that matches key, followed by the rest of its chain.
// certName and keyName are the file names for error messages.
func Pair(certName string, cert []byte, keyName string, key []byte) (tls.Certificate, error) {
	certs, err := parseFile(certName, cert)
	if err != nil {
		return tls.Certificate{}, err
	}
	keys, err := parseFile(keyName, key)
	switch {
	case err != nil:
		return tls.Certificate{}, err
	case len(certs.certs) == 0 && certs.key != nil && keys.key == nil && len(keys.certs) > 0:
		return tls.Certificate{}, fmt.Errorf("%s contains the key and %s the certificate: swap them", certName, keyName)
	case len(certs.certs) == 0:
		return tls.Certificate{}, certs.missingError("certificate")
	case keys.key == nil:
		return tls.Certificate{}, keys.missingError("private key")
	case keys.key.encrypted:
		return tls.Certificate{}, fmt.Errorf("%s is encrypted: decrypt it with openssl pkey -in %s -out NEW.pem", keyName, keyName)
	case keys.key.kind == "OPENSSH PRIVATE KEY":
		return tls.Certificate{}, fmt.Errorf("%s is an SSH key: use the private key that belongs to the certificate", keyName)
	}
	return match(certs, keys)
}

// match finds the certificate that matches the key, at any position in the file.
func match(certs, keys *file) (tls.Certificate, error) {
	key := encode("PRIVATE KEY", keys.key.data)
	var firstErr error
	for i, leaf := range certs.certs {
		pair, err := tls.X509KeyPair(encode("CERTIFICATE", leaf), key)
		if err == nil {
			pair.Certificate = chain(pair.Leaf, slices.Delete(slices.Clone(certs.certs), i, i+1))
			return pair, nil
		}
		if firstErr == nil {
			firstErr = errors.New(strings.TrimPrefix(err.Error(), "tls: "))
		}
	}
	return tls.Certificate{}, fmt.Errorf("%s and %s do not match: %w", certs.name, keys.name, firstErr)
}

// chain orders the certificates as TLS 1.2 requires: leaf first, and each followed by its issuer.
// Certificates that are not part of the chain come last.
func chain(leaf *x509.Certificate, others [][]byte) [][]byte {
	all := [][]byte{leaf.Raw}
	others = slices.DeleteFunc(others, func(der []byte) bool { return bytes.Equal(der, leaf.Raw) })
	for last := leaf; last != nil; {
		var next *x509.Certificate
		for i, der := range others {
			signer, err := x509.ParseCertificate(der)
			if err == nil && last.CheckSignatureFrom(signer) == nil {
				next, others = signer, slices.Delete(others, i, i+1)
				all = append(all, der)
				break
			}
		}
		last = next
	}
	return append(all, others...)
}

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// Blocks returns the content of each block in data that has the given type, such as CERTIFICATE.
func Blocks(data []byte, kind string) ([][]byte, error) {
	blocks, err := parseBlocks(decodeText(data))
	var all [][]byte
	for _, b := range blocks {
		if b.kind == kind {
			all = append(all, b.data)
		}
	}
	return all, err
}

// PrivateKey returns the first private key in data as standard PEM, or nil if there is none or it is damaged or encrypted.
func PrivateKey(data []byte) []byte {
	f, err := parseFile("", data)
	if err != nil || f.key == nil || f.key.encrypted {
		return nil
	}
	return encode(f.key.kind, f.key.data)
}

func decodeText(data []byte) []byte {
	text := textfile.Decode(data)
	if inner, err := base64.StdEncoding.DecodeString(string(bytes.TrimSpace(text))); err == nil && markerPattern.Match(inner) {
		return textfile.Decode(inner) // Kubernetes prints Secrets in base64
	}
	return text
}

func parseFile(name string, data []byte) (*file, error) {
	blocks, err := parseBlocks(decodeText(data))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if len(blocks) == 0 {
		return nil, fmt.Errorf("%s %w", name, notPEMError(name, data))
	}
	f := &file{name: name}
	for _, b := range blocks {
		switch b.kind {
		case "CERTIFICATE", "X509 CERTIFICATE", "X.509 CERTIFICATE":
			f.certs = append(f.certs, b.data)
		case "TRUSTED CERTIFICATE":
			return nil, fmt.Errorf("%s is in OpenSSL's trusted certificate format: convert it with openssl x509 -in %s -out NEW.pem", name, name)
		case "PKCS7", "CMS":
			return nil, fmt.Errorf("%s is in PKCS#7 format: convert it with openssl pkcs7 -print_certs -in %s -out NEW.pem", name, name)
		default:
			if strings.HasSuffix(b.kind, keySuffix) && f.key == nil {
				f.key = &b
			} else {
				f.other = b.kind
			}
		}
	}
	return f, nil
}

func (f *file) missingError(want string) error {
	instead := strings.ToLower(f.other)
	switch {
	case f.key != nil:
		instead = "private key"
	case len(f.certs) > 0:
		instead = "certificate"
	case f.other == "CERTIFICATE REQUEST", f.other == "NEW CERTIFICATE REQUEST":
		instead = "certificate signing request, which a CA must sign first"
	}
	return fmt.Errorf("%s must contain a %s, but contains a %s", f.name, want, instead)
}

// notPEMError describes a file without PEM blocks and, if possible, how to convert it.
func notPEMError(name string, data []byte) error {
	if len(bytes.TrimSpace(data)) == 0 {
		return errors.New("is empty")
	}
	if format, command := detectFormat(data); format != "" {
		return fmt.Errorf("is %s, not PEM: convert it with %s", format, strings.ReplaceAll(command, "FILE", name))
	}
	der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(string(data)), ""))
	if format, _ := detectFormat(der); err == nil && format != "" {
		return errors.New("has no PEM header: enclose the base64 text in -----BEGIN CERTIFICATE----- and -----END CERTIFICATE----- (PRIVATE KEY for a key)")
	}
	return errors.New("contains no PEM certificate or key, which starts with a line such as -----BEGIN CERTIFICATE-----")
}

// detectFormat returns the name of data's binary format and a command that converts it to PEM, with
// FILE in place of the file name. Both are empty if the format is not recognized.
func detectFormat(data []byte) (format, command string) {
	if bytes.HasPrefix(data, []byte("\xfe\xed\xfe\xed")) {
		return "a Java keystore", "keytool -importkeystore -srckeystore FILE -destkeystore NEW.p12 -deststoretype PKCS12, then openssl pkcs12 -in NEW.p12 -nodes -out NEW.pem"
	}
	var outer asn1.RawValue
	_, err := asn1.Unmarshal(data, &outer)
	inner := outer.Bytes
	if streamed, ok := bytes.CutPrefix(data, []byte{0x30, 0x80}); ok { // BER indefinite length, which some tools write
		inner = streamed
	} else if err != nil || outer.Tag != asn1.TagSequence {
		return "", ""
	}
	_, certErr := x509.ParseCertificate(data)
	switch {
	case bytes.HasPrefix(inner, []byte{asn1.TagInteger, 1, 3}):
		return "PKCS#12", "openssl pkcs12 -in FILE -nodes -out NEW.pem"
	case bytes.HasPrefix(inner, []byte{asn1.TagOID}):
		return "PKCS#7", "openssl pkcs7 -inform DER -print_certs -in FILE -out NEW.pem"
	case certErr == nil:
		return "a DER certificate", "openssl x509 -inform DER -in FILE -out NEW.pem"
	case bytes.HasPrefix(inner, []byte{asn1.TagInteger}), bytes.HasPrefix(inner, []byte{0x30}):
		return "a DER key", "openssl pkey -inform DER -in FILE -out NEW.pem"
	}
	return "", ""
}
