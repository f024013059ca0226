package archive

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const credentialsTimeout = 10 * time.Second

// credentialChain finds credentials in the environment, the AWS profile, or the role of the service
// account, container or machine, in that order. If it finds none, requests are sent unsigned, or
// fail if the user configured a source explicitly. It implements credentials.Provider.
type credentialChain struct {
	env     credentials.EnvAWS
	profile profile
	role    *credentials.IAM // nil if disabled
	roleEnv string           // the environment variable that configures the role, or ""
	expired func() bool      // reports whether the current credentials have expired
}

func newCredentialChain(store *url.URL, transport *http.Transport) *credentialChain {
	s := &credentialChain{profile: profile{tls: transport.TLSClientConfig.Clone()}}
	for _, name := range []string{"AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"} {
		if s.roleEnv == "" && os.Getenv(name) != "" {
			s.roleEnv = name
		}
	}
	if s.roleEnv != "" || !strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true") {
		s.role = &credentials.IAM{Client: &http.Client{Timeout: credentialsTimeout, Transport: recoveringTransport{transport}}}
	}
	if s.roleEnv == "AWS_WEB_IDENTITY_TOKEN_FILE" {
		s.role.Endpoint = stsEndpoint(store)
	}
	return s
}

// stsEndpoint returns the URL at which to exchange a service account token, or "" for Amazon STS.
func stsEndpoint(store *url.URL) string {
	endpoint := os.Getenv("AWS_ENDPOINT_URL_STS")
	if endpoint == "" && !strings.Contains(store.Hostname(), ".amazonaws.com") {
		endpoint = store.String()
	}
	return endpoint
}

// RetrieveWithCredContext implements credentials.Provider.
func (s *credentialChain) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	s.expired = nil
	if value, _ := s.env.RetrieveWithCredContext(cc); hasKeys(value) {
		s.expired = s.env.IsExpired
		return value, nil
	}
	name := os.Getenv("AWS_PROFILE")
	value, err := s.profile.retrieve(cmp.Or(name, "default"))
	if err == nil {
		s.expired = s.profile.expired
		return value, nil
	}
	if name != "" || !errors.Is(err, errNoSource) { // fail, because falling back would silently switch to another identity
		return value, fmt.Errorf("no credentials from AWS profile %q: %v", cmp.Or(name, "default"), err) //nolint:errorlint // not wrapped, because s3Bucket.failure would report a URL in the error as the store's endpoint
	}
	if s.role != nil {
		if value, err = s.role.RetrieveWithCredContext(cc); hasKeys(value) {
			s.expired = s.role.IsExpired
			return value, nil
		}
	}
	if s.roleEnv == "" {
		return credentials.Value{SignerType: credentials.SignatureAnonymous}, nil
	}
	return credentials.Value{}, fmt.Errorf("no credentials from %s: %v", s.roleEnv, cmp.Or(err, errNoKeys)) //nolint:errorlint // not wrapped, because s3Bucket.failure would report a URL in the error as the store's endpoint
}

func hasKeys(v credentials.Value) bool { return v.AccessKeyID != "" && v.SecretAccessKey != "" }

var errNoKeys = errors.New("the response has no keys")

// Retrieve implements credentials.Provider.
func (s *credentialChain) Retrieve() (credentials.Value, error) {
	return s.RetrieveWithCredContext(nil)
}

// IsExpired implements credentials.Provider.
func (s *credentialChain) IsExpired() bool { return s.expired == nil || s.expired() }
