// Package auth groups what identifies a client and says what it may read: the token file, OIDC issuers, and the
// permissions that accompany a query. Package gateway/authz applies them to requests. The identities of members
// and operators are in internal/rpc.
package auth
