package archive

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/smithy-go/logging"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	refreshAhead = 5 * time.Minute
	// processLifetime is how long to use credentials from a credential_process that sets no expiry.
	processLifetime = 5 * time.Minute
)

var errNoSource = errors.New("the profile has neither aws_access_key_id nor role_arn, credential_process or SSO settings, or does not exist: " +
	"correct it, or unset AWS_PROFILE to use the role of the machine, container or service account")

// profile gets an AWS profile's credentials. It rereads the AWS files to pick up rotated keys.
type profile struct {
	tls *tls.Config // for STS and SSO; if nil, the system's CAs are trusted

	current aws.Credentials
	refresh time.Time
}

func (p *profile) expired() bool { return !time.Now().Before(p.refresh) }

// retrieve returns the named profile's credentials, or errNoSource if it configures none.
func (p *profile) retrieve(name string) (credentials.Value, error) {
	ctx, cancel := context.WithTimeout(context.Background(), credentialsTimeout)
	defer cancel()
	fresh, err := p.load(ctx, name)
	switch {
	case err == nil:
		p.current = fresh
	case !p.current.CanExpire || p.current.Expired(): // a failed refresh is ignored only while the current temporary credentials are still valid
		return credentials.Value{}, withoutOutput(err)
	}
	p.refresh = time.Now()
	if left := time.Until(p.current.Expires); p.current.CanExpire {
		p.refresh = p.refresh.Add(max(left-refreshAhead, left/2))
	} else if p.current.Source == processcreds.ProviderName {
		p.refresh = p.refresh.Add(processLifetime)
	}
	return credentials.Value{
		AccessKeyID: p.current.AccessKeyID, SecretAccessKey: p.current.SecretAccessKey, SessionToken: p.current.SessionToken,
		SignerType: credentials.SignatureV4,
	}, nil
}

func (p *profile) load(ctx context.Context, name string) (aws.Credentials, error) {
	configFiles := []string{cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename())}
	credentialsFiles := []string{cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename())}
	shared, err := config.LoadSharedConfigProfile(ctx, name, func(o *config.LoadSharedConfigOptions) {
		o.ConfigFiles, o.CredentialsFiles = configFiles, credentialsFiles
	})
	if missing, ok := errors.AsType[config.SharedConfigProfileNotExistError](err); ok && missing.Profile == name {
		return aws.Credentials{}, errNoSource
	}
	switch {
	case err != nil:
		return aws.Credentials{}, err
	case shared.RoleARN+shared.SSOSessionName+shared.SSOStartURL+shared.LoginSession != "":
	case shared.Credentials.HasKeys():
		return shared.Credentials, nil
	case strings.TrimSpace(shared.CredentialProcess) == "":
		return aws.Credentials{}, errNoSource // stop here, or the SDK would fall back to the machine's role
	case !hasShell():
		return processcreds.NewProviderCommand(processcreds.NewCommandBuilderFunc(func(ctx context.Context) (*exec.Cmd, error) {
			args := strings.Fields(shared.CredentialProcess)
			return exec.CommandContext(ctx, args[0], args[1:]...), nil
		})).Retrieve(ctx)
	}
	client := awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) {
		t.DisableKeepAlives = true // the client is used once
		t.TLSClientConfig = p.tls.Clone()
		if p.tls != nil && p.tls.RootCAs != nil {
			t.TLSClientConfig.RootCAs = p.tls.RootCAs.Clone() // copy the pool, because the SDK adds AWS_CA_BUNDLE to it
		}
	})
	cfg, err := config.LoadDefaultConfig(ctx, config.WithSharedConfigProfile(name),
		config.WithSharedConfigFiles(configFiles), config.WithSharedCredentialsFiles(credentialsFiles),
		config.WithDefaultRegion("us-east-1"), config.WithHTTPClient(client), config.WithLogger(logging.Nop{}))
	if err != nil {
		return aws.Credentials{}, err
	}
	return cfg.Credentials.Retrieve(ctx)
}

// hasShell reports whether there is a shell, which the SDK needs to run a credential_process.
func hasShell() bool {
	_, err := exec.LookPath("sh")
	return err == nil || runtime.GOOS == "windows"
}

// withoutOutput replaces errors that may quote a credential_process's secret output.
func withoutOutput(err error) error {
	_, process := errors.AsType[*processcreds.ProviderError](err)
	_, exited := errors.AsType[*exec.ExitError](err)
	if process && !exited {
		return errors.New("credential_process must run and print a JSON object with Version 1, AccessKeyId and SecretAccessKey")
	}
	return err
}
