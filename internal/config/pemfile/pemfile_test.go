package pemfile

import (
	"bytes"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"slices"
	"strings"
	"testing"
)

// indented indents text like a YAML block scalar.
func indented(text string) string {
	return "    " + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n    ") + "\n"
}

func TestKeyPairIsLoadedDespiteUnusualFormattingOrChainOrder(t *testing.T) {
	t.Parallel()
	root := issued{}.issue(t, "root", true)
	intermediate := root.issue(t, "between", true)
	leaf := intermediate.issue(t, "leaf", false)
	cert, signer, top, key := leaf.certPEM(), intermediate.certPEM(), root.certPEM(), leaf.keyPEM(t)
	full := cert + signer
	joined := strings.TrimSpace(cert) + signer
	for _, tt := range []struct{ name, cert, key string }{
		{"well-formed", full, key},
		{"with a byte-order mark", "\ufeff" + full, "\ufeff" + key},
		{"two files with byte-order marks joined", "\ufeff" + cert + "\ufeff" + signer, key},
		{"UTF-16 from PowerShell", utf16LE(full), utf16LE(key)},
		{"Windows line ends", strings.ReplaceAll(full, "\n", "\r\n"), strings.ReplaceAll(key, "\n", "\r\n")},
		{"joined without a final newline", joined, key},
		{"intermediate first", signer + cert, key},
		{"root first", top + signer + cert, key},
		{"certificate and key in one file", key + full, key + full},
		{"the certificate twice", cert + full, key},
		{"text before it", "subject=CN=leaf\nissuer=CN=between\n" + full, "Bag Attributes: <none>\n" + key},
		{"indented by YAML", "tls.crt: |\n" + indented(full), "tls.key: |\n" + indented(key)},
		{"on one line, as a shell prints it", strings.ReplaceAll(full, "\n", " "), strings.ReplaceAll(key, "\n", " ")},
		{"with \\n in place of line ends", `TLS_CERT="` + strings.ReplaceAll(full, "\n", `\n`) + `"`, `{"key": "` + strings.ReplaceAll(key, "\n", `\n`) + `"}`},
		{"as Kubernetes prints a Secret", base64.StdEncoding.EncodeToString([]byte(full)), base64.StdEncoding.EncodeToString([]byte(key)) + "\n"},
		{"BEGIN line in a comment", "# from -----BEGIN CERTIFICATE----- on:\n" + full, key},
	} {
		pair, err := Pair("cert.pem", []byte(tt.cert), "key.pem", []byte(tt.key))
		if err != nil {
			t.Errorf("%s: %v", tt.name, err)
			continue
		}
		if want := [][]byte{leaf.cert.Raw, intermediate.cert.Raw}; !slices.EqualFunc(pair.Certificate[:2], want, bytes.Equal) {
			t.Errorf("%s: the chain does not begin with the leaf and its issuer", tt.name)
		}
	}
}

func TestAllCertificatesAreParsedUnlessCommentedOut(t *testing.T) {
	t.Parallel()
	one, two := issued{}.issue(t, "one", true).certPEM(), issued{}.issue(t, "two", true).certPEM()
	commented := "# " + strings.ReplaceAll(strings.TrimSpace(two), "\n", "\n# ") + "\n"
	for _, tt := range []struct {
		name, data string
		want       int
	}{
		{"two", one + two, 2},
		{"joined without a newline", strings.TrimSpace(one) + two, 2},
		{"the second with a byte-order mark", one + "\ufeff" + two, 2},
		{"the second in an older form", one + strings.ReplaceAll(two, "CERTIFICATE", "X509 CERTIFICATE"), 2},
		{"second commented out", one + commented, 1},
		{"first commented out", commented + one, 1},
		{"single-line certificate commented out", "#CA='" + strings.ReplaceAll(two, "\n", `\n`) + "'\n" + one, 1},
	} {
		got, err := Certificates("ca.pem", []byte(tt.data))
		if err != nil || len(got) != tt.want {
			t.Errorf("%s: got %d, %v, want %d", tt.name, len(got), err, tt.want)
		}
	}
}

func TestInvalidCertificateOrKeyIsRejectedWithAOneLineExplanation(t *testing.T) {
	t.Parallel()
	leaf := issued{}.issue(t, "leaf", true)
	cert, key := leaf.certPEM(), leaf.keyPEM(t)
	pkcs12, err := asn1.Marshal(struct{ Version int }{3})
	if err != nil {
		t.Fatal(err)
	}
	pkcs7, err := asn1.Marshal([]asn1.ObjectIdentifier{{1, 2, 840, 113549, 1, 7, 2}})
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.SplitAfter(cert, "\n")
	for _, tt := range []struct{ name, cert, key, want string }{
		{"swapped", key, cert, "cert.pem contains the key and key.pem the certificate"},
		{"another key", cert, issued{}.issue(t, "x", false).keyPEM(t), "cert.pem and key.pem do not match"},
		{"encrypted key", cert, strings.ReplaceAll(key, "PRIVATE", "ENCRYPTED PRIVATE"), "key.pem is encrypted: decrypt it with openssl pkey -in key.pem -out NEW.pem"},
		{"encrypted key, older form", cert, strings.Replace(key, "-\n", "-\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1), "key.pem is encrypted"},
		{"SSH key", cert, strings.ReplaceAll(key, "PRIVATE", "OPENSSH PRIVATE"), "key.pem is an SSH key"},
		{"public key", cert, strings.ReplaceAll(key, "PRIVATE", "PUBLIC"), "key.pem must contain a private key, but contains a public key"},
		{"no key", cert, cert, "key.pem must contain a private key, but contains a certificate"},
		{"request", strings.ReplaceAll(cert, "CERTIFICATE", "CERTIFICATE REQUEST"), key, "signing request"},
		{"DER", string(leaf.cert.Raw), key, "cert.pem is a DER certificate, not PEM: convert it with openssl x509 -inform DER -in cert.pem -out NEW.pem"},
		{"key as DER", cert, string(leaf.keyDER(t)), "openssl pkey -inform DER -in key.pem"},
		{"PKCS#12", string(pkcs12), key, "openssl pkcs12 -in cert.pem"},
		{"PKCS#12 with indefinite lengths", "\x30\x80\x02\x01\x03\x30\x80", key, "openssl pkcs12 -in cert.pem"},
		{"PKCS#7", string(pkcs7), key, "openssl pkcs7 -inform DER"},
		{"PKCS#7 in PEM", strings.ReplaceAll(cert, "CERTIFICATE", "PKCS7"), key, "openssl pkcs7 -print_certs -in cert.pem"},
		{"Java keystore", "\xfe\xed\xfe\xed\x00\x00\x00\x02", key, "keytool"},
		{"base64 alone", strings.Join(lines[1:len(lines)-2], ""), key, "cert.pem has no PEM header"},
		{"blank file", " \n", key, "cert.pem is empty"},
		{"a page of HTML", "<!doctype html>", key, "cert.pem contains no PEM certificate"},
		{"truncated", cert + strings.Join(lines[:3], ""), key, "cert.pem: line "},
		{"the BEGIN line copied twice", "-----BEGIN CERTIFICATE-----\n" + cert, key, "line 1: "},
		{"dashes of a word processor", strings.ReplaceAll(cert, "-----", "—–"), key, "-----BEGIN CERTIFICATE-----"},
		{"without its BEGIN line", cert + strings.Join(lines[1:], ""), key, "truncated"},
		{"damaged", cert + strings.Replace(cert, "MII", "M!I", 1), key, "damaged"},
		{"OpenSSL trusted certificate", cert + strings.ReplaceAll(cert, "CERTIFICATE", "TRUSTED CERTIFICATE"), key, "openssl x509 -in cert.pem -out NEW.pem"},
	} {
		_, err := Pair("cert.pem", []byte(tt.cert), "key.pem", []byte(tt.key))
		if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: got %v, want one line with %q", tt.name, err, tt.want)
		}
	}
}

// FuzzBlocks checks that parseBlocks either fails or finds every certificate that encoding/pem
// finds.
func FuzzBlocks(f *testing.F) {
	cert := "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n"
	for _, seed := range []string{
		"", cert, cert + cert, strings.TrimSpace(cert) + cert, "#" + cert, "a: " + cert, indented(cert), strings.ReplaceAll(cert, "\n", `\n`),
		strings.Replace(cert, "\n", "\nA: b\n\n", 1), "-----BEGIN CERTIFICATE-----\n" + cert, "-----END CERTIFICATE-----\n", strings.ReplaceAll(cert, "-----", "—–"),
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		blocks, err := parseBlocks(text)
		if err != nil {
			return
		}
		for rest := text; ; {
			var want *pem.Block
			if want, rest = pem.Decode(rest); want == nil {
				return
			}
			if want.Type == "CERTIFICATE" && len(want.Bytes) > 0 && !slices.ContainsFunc(blocks, func(b block) bool { return b.encrypted || bytes.Equal(b.data, want.Bytes) }) {
				t.Errorf("%q: got %v, want also %q", text, blocks, want.Bytes)
			}
		}
	})
}
