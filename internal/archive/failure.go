package archive

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

// fixes maps the codes of permanent S3 errors to advice for the operator.
var fixes = map[string]string{
	minio.AccessDenied:             checkCredentials + ", and allow s3:GetObject, s3:PutObject, s3:DeleteObject and s3:ListBucket on the bucket (an import needs only the first and the last)",
	"InvalidAccessKeyId":           checkCredentials,
	"SignatureDoesNotMatch":        checkCredentials,
	"ExpiredToken":                 "renew the session token in AWS_SESSION_TOKEN or the AWS credentials file",
	"AuthorizationHeaderMalformed": "set AWS_REGION to the bucket's region",
	"RequestTimeTooSkewed":         "synchronize the clocks of this machine and the store",
	minio.NoSuchBucket:             "create the bucket, or correct --archive or the URL to import",
}

const checkCredentials = "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the AWS profile"

// failure adds the bucket, the endpoint and any known fix to err. It returns nil if err is nil.
func (b *s3Bucket) failure(err error) error {
	if err == nil {
		return nil
	}
	endpoint, resp := b.settings.endpoint, responseOf(err)
	if resp.StatusCode == 0 {
		if urlErr, ok := errors.AsType[*url.Error](err); ok {
			err = urlErr.Err
			if used, parseErr := url.Parse(urlErr.URL); parseErr == nil { // the request may have gone to a regional or virtual host instead of the configured endpoint
				endpoint = &url.URL{Scheme: used.Scheme, Host: used.Host}
			}
		}
		if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
			err = fmt.Errorf("%w: set AWS_CA_BUNDLE or SSL_CERT_FILE to the CA certificate file, and restart", err)
		}
		return fmt.Errorf("bucket %s at %s: %w", b.name, endpoint, err)
	}
	text := fmt.Sprintf("bucket %s at %s: %s (%d %s)", b.name, endpoint, strings.TrimSuffix(err.Error(), "."), resp.StatusCode, resp.Code)
	if fix := b.fix(err); fix != "" {
		text += ": " + fix
	}
	return &objects.Error{Kind: kindOf(resp), Text: text, Cause: err}
}

func (b *s3Bucket) fix(err error) string {
	resp := responseOf(err)
	if resp.StatusCode == http.StatusForbidden {
		if used, err := b.settings.creds.GetWithContext(nil); err == nil && used.AccessKeyID == "" {
			return "no credentials were found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
		}
	}
	_, put := errors.AsType[putError](err)
	switch {
	case resp.StatusCode/100 == 3 && regionName.MatchString(resp.Region):
		return "the bucket is in region " + resp.Region + ": set AWS_ENDPOINT_URL to that region's endpoint"
	case resp.StatusCode/100 == 3:
		return "set AWS_REGION and AWS_ENDPOINT_URL to the bucket's region and endpoint"
	case put && resp.Code == minio.AccessDenied && b.encryption == nil:
		return fixes[resp.Code] + "; if the bucket policy requires server-side encryption, set --archive-encryption"
	case put && resp.Code == minio.AccessDenied:
		return fixes[resp.Code] + "; check that the bucket and key policies allow --archive-encryption and --archive-kms-key-id"
	case put && b.encryption != nil && (kindOf(resp) == objects.Unsupported || strings.HasPrefix(strings.ToLower(resp.Code), "kms")):
		return "check that the store supports --archive-encryption and --archive-kms-key-id"
	}
	return fixes[resp.Code]
}
