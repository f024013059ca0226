package archive

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"gopkg.in/ini.v1"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// settings is the S3 configuration. As in the AWS CLI, environment variables override files.
type settings struct {
	endpoint *url.URL
	region   string // if empty, it is requested from the store
	lookup   minio.BucketLookupType
	creds    *credentials.Credentials

	dualStack bool            // use Amazon's IPv4 and IPv6 endpoints
	transport *http.Transport // for requests to the store and for fetching the credentials of a role
}

// addressingStyles has the values of addressing_style in an AWS profile.
var addressingStyles = map[string]minio.BucketLookupType{
	"":        minio.BucketLookupAuto,
	"auto":    minio.BucketLookupAuto,
	"path":    minio.BucketLookupPath,
	"virtual": minio.BucketLookupDNS,
}

func readSettings(tlsConfig *tls.Config) (*settings, error) {
	if err := checkFileSizes(); err != nil {
		return nil, err
	}
	profile := readProfile()
	text := cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), profile["endpoint_url"], "https://s3.amazonaws.com")
	endpoint, err := url.Parse(text)
	if err != nil || endpoint.Scheme != "http" && endpoint.Scheme != "https" || endpoint.Host == "" || strings.Trim(endpoint.Path, "/") != "" || endpoint.User != nil {
		return nil, errors.New("AWS_ENDPOINT_URL (or endpoint_url in the AWS configuration) must be of the form https://HOST:PORT")
	}
	transport, err := minio.DefaultTransport(endpoint.Scheme == "https")
	if err != nil {
		return nil, err
	}
	if transport.TLSClientConfig, err = withCABundle(tlsConfig, cmp.Or(os.Getenv("AWS_CA_BUNDLE"), profile["ca_bundle"])); err != nil {
		return nil, err
	}
	lookup, known := addressingStyles[profile["addressing_style"]]
	if !known {
		return nil, fmt.Errorf("addressing_style in the AWS configuration must be auto, path or virtual, not %q", profile["addressing_style"])
	}
	return &settings{
		endpoint: endpoint, lookup: lookup, transport: transport, creds: credentials.New(newCredentialChain(endpoint, transport)),
		region: cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), profile["region"]),
		dualStack: strings.Contains(endpoint.Host, ".dualstack.") ||
			strings.EqualFold(cmp.Or(os.Getenv("AWS_USE_DUALSTACK_ENDPOINT"), profile["use_dualstack_endpoint"]), "true"),
	}, nil
}

// checkFileSizes rejects oversized AWS settings files, which the libraries would read in full.
func checkFileSizes() error {
	home, _ := os.UserHomeDir()
	for _, file := range []string{
		cmp.Or(os.Getenv("AWS_CONFIG_FILE"), filepath.Join(home, ".aws", "config")),
		cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(home, ".aws", "credentials")),
		os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"), os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
	} {
		_, err := textfile.Config.ReadFile(file)
		if _, large := errors.AsType[*textfile.TooLargeError](err); large {
			return err
		}
	}
	return nil
}

// readProfile returns the AWS profile's settings. It parses the file directly, because the SDK does
// not expose the settings nested under "s3".
func readProfile() map[string]string {
	file := os.Getenv("AWS_CONFIG_FILE")
	if home, err := os.UserHomeDir(); file == "" && err == nil {
		file = filepath.Join(home, ".aws", "config")
	}
	config, err := ini.LoadSources(ini.LoadOptions{AllowNestedValues: true}, file)
	if err != nil {
		return nil // the file is optional
	}
	name := cmp.Or(os.Getenv("AWS_PROFILE"), "default")
	section, err := config.GetSection("profile " + name)
	if err != nil {
		section = config.Section(name)
	}
	values := section.KeysHash()
	for _, sec := range []*ini.Section{section, config.Section("services " + values["services"])} { // S3-specific settings take precedence
		for _, line := range sec.Key("s3").NestedValues() {
			name, value, _ := strings.Cut(line, "=")
			if name = strings.TrimSpace(name); name == "endpoint_url" || name == "addressing_style" || name == "use_dualstack_endpoint" {
				values[name] = strings.TrimSpace(value)
			}
		}
	}
	return values
}

func (s *settings) client() (*minio.Client, error) {
	client, err := minio.New(s.endpoint.Host, &minio.Options{
		Creds: s.creds, Secure: s.endpoint.Scheme == "https", Region: s.region, BucketLookup: s.lookup, Transport: s3Transport{recoveringTransport{s.transport}},
		MaxRetries: 1, // callers implement their own retries
	})
	if err != nil {
		return nil, fmt.Errorf("AWS_ENDPOINT_URL: %w", err)
	}
	client.SetAppInfo("ringmod", "1")
	client.SetS3EnableDualstack(s.dualStack)
	return client, nil
}

// parseEncryption parses the value of --archive-encryption. It also accepts the AWS CLI's names,
// AES256 and aws:kms. It returns nil if mode is empty.
func parseEncryption(mode, keyID string) (encrypt.ServerSide, error) {
	if strings.ContainsFunc(keyID, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return nil, fmt.Errorf("--archive-kms-key-id %q is not a key ID, alias or ARN", keyID)
	}
	switch strings.ToLower(mode) {
	case "":
		if keyID == "" {
			return nil, nil
		}
	case "sse-s3", "aes256":
		if keyID == "" {
			return encrypt.NewSSE(), nil
		}
	case "sse-kms", "aws:kms":
		return encrypt.NewSSEKMS(keyID, nil)
	default:
		return nil, fmt.Errorf("--archive-encryption must be sse-s3 or sse-kms, not %q", mode)
	}
	return nil, errors.New("--archive-kms-key-id requires --archive-encryption sse-kms")
}

// withCABundle returns a copy of tlsConfig that also trusts the CAs in file, if one is named.
func withCABundle(tlsConfig *tls.Config, file string) (*tls.Config, error) {
	if file == "" {
		return tlsConfig, nil
	}
	data, err := textfile.PEM.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
	}
	if tlsConfig == nil {
		tlsConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	tlsConfig = tlsConfig.Clone()
	if tlsConfig.RootCAs == nil {
		if tlsConfig.RootCAs, err = x509.SystemCertPool(); err != nil {
			tlsConfig.RootCAs = x509.NewCertPool()
		}
	} else {
		tlsConfig.RootCAs = tlsConfig.RootCAs.Clone()
	}
	if !tlsConfig.RootCAs.AppendCertsFromPEM(data) {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %s has no certificate", file)
	}
	return tlsConfig, nil
}
