package secret

import (
	"crypto/sha256"
	"math/rand/v2"
	"strings"
	"testing"
)

const (
	hexDigits    = "0123456789abcdef"
	base32Digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
	base62Digits = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
)

func generate(r *rand.Rand, alphabet string, length int) string {
	text := make([]byte, length)
	for i := range text {
		text[i] = alphabet[r.IntN(len(alphabet))]
	}
	return string(text)
}

func TestPlaceholdersOfCommonToolsAreRecognized(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"", `""`, "null", "${X}", "${RINGMOD_CI_TOKEN:-}", "$X", "$RINGMOD_CI_TOKEN", "$ringmodToken", "'$CI_JOB_TOKEN_2'", "ci-${TOKEN}", "${A}-${B}", "$$CI_TOKEN",
		"$(cmd)", "$(cat /run/token)", "`cat token`", "%X%", "%RINGMOD_CI_TOKEN%", "%RingmodCiToken%", "$env:RINGMOD_TOKEN",
		"{{ x }}", "{{.Values.ci.token}}", "${{ secrets.X }}", "((ringmod-token))", "#{Ringmod.Token}#", "<%= token %>", "{ringmod_ci_token}",
		"<token>", "<paste the CI token>", "[redacted-by-vault]", "__RINGMOD_CI_TOKEN__", "@RINGMOD_CI_TOKEN@", "RINGMOD_CI_TOKEN", "RINGMOD_HOOK_SECRET=",
		"file:/tmp/tmp.Zk3uVq8wJX2wq5/ci.token", "FILE=token", "env:X", "vault:secret/ci#token", "op://ci/ringmod/token", "/run/secrets/ci-token", "~/.ringmod/token",
		"./secrets/ringmod", `C:\secrets\ringmod`, "secrets/ringmod.token",
		"CHANGEME", "changeme-changeme", "change-me-before-production", "CHANGEME12345678", "REPLACE_WITH_REAL_VALUE", "your-deploy-token", "put-the-token-here",
		"my-secret-token-123", "TODO-TODO-TODO-TODO", "xxxxxxxxxxxxxxxx", "ghp_XXXXXXXXXXXXXXXX", "****************", "0000000000000000",
	} {
		if !IsPlaceholder(text) {
			t.Errorf("%q is taken for a secret", text)
		}
	}
	for _, text := range []string{"", "\n", "\r\n", " ", " \n", "null\n", "Bearer "} {
		if !IsUnsetHash(sha256.Sum256([]byte(text))) {
			t.Errorf("the hash of %q is taken for that of a secret", text)
		}
	}
}

func TestRealSecretsAreNotPlaceholders(t *testing.T) {
	t.Parallel()
	secrets := []string{
		"ci-JX2wq5bTdcqHmS", "ci-0123456789abcdef", "ci-8203948571029384", "secret-of-ci-builds", "correct horse battery", "/k3uVq8w/JX2wq5bTdcqHmS0",
		"$2b$12$JX2wq5bTdcqHmS", "$JX2wq5bTdcqHmS8vR", "placeholder-service-9f86d081884c7d65", "Zk38Q~JX2wq5bTdcqHmS.8vR3nLk0_7Hq", "MFRGGZDFMZTWQ2LKNNWA====",
	}
	r := rand.New(rand.NewPCG(1, 2))
	for _, alphabet := range []string{hexDigits, base32Digits, base62Digits, base62Digits + "+/", base62Digits + "-_", base62Digits + "!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~"} {
		for range 3000 {
			secrets = append(secrets, generate(r, alphabet, 16+r.IntN(17)))
		}
	}
	for _, text := range secrets {
		if IsPlaceholder(text) {
			t.Errorf("%q is taken for a placeholder", text)
		}
	}
}

func TestNamesAreShownAndGeneratedTokensAreNot(t *testing.T) {
	t.Parallel()
	for _, name := range []string{
		"ci", "payments-release-pipeline", "PaymentsServiceDeployBot", "k8sProdEuWest1Runner", "build-agent-20260131", "JENKINS_PRODUCTION_AGENT",
		"firstname.lastname@example.com", "ci-eu-west-1-k8s-v2-job-01", "ec2build01a-x86-64-linux", "githubactionsselfhostedrunner",
	} {
		if got := ShownName(name); got != name {
			t.Errorf("%q is shown as %q", name, got)
		}
	}
	r := rand.New(rand.NewPCG(1, 2))
	for _, alphabet := range []string{hexDigits, base32Digits, base62Digits, base62Digits + "+/", base62Digits + "-_"} {
		shown := 0
		for range 1000 {
			if token := generate(r, alphabet, 32); ShownName(token) == token {
				shown++
			}
		}
		if shown > 50 {
			t.Errorf("%d of 1000 tokens of %s are shown", shown, alphabet)
		}
	}
}

// FuzzShownName checks that a substitute is one field without the name, and that any text can be classified.
func FuzzShownName(f *testing.F) {
	for _, seed := range []string{"ci", "ci-JX2wq5bTdcqHmS", "${{ secrets.X }}", "\xff`"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if IsVariable(text) && !IsPlaceholder(text) {
			t.Errorf("the variable %q is not a placeholder", text)
		}
		if shown := ShownName(text); shown != text && (strings.Contains(shown, text) || strings.Contains(shown, " ")) {
			t.Errorf("%q is shown as %q", text, shown)
		}
	})
}
