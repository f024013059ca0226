package goauth

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// SignOut deletes and revokes the credentials for the given gateways, or for all if there are none,
// and restores the go command's settings.
func (l *Login) SignOut(ctx context.Context, addresses []string) error {
	files, err := l.accountsOf(addresses)
	if err == nil && len(files) == 0 {
		_, err = fmt.Fprintln(l.Out, "Not signed in.")
	}
	slices.SortStableFunc(files, func(a, b accountFile) int { return b.setupTime().Compare(a.setupTime()) }) // each undoes the latest change
	for _, file := range files {
		err = errors.Join(err, file.locked(ctx, func() error { return l.remove(ctx, file) }))
	}
	return err
}

func (l *Login) accountsOf(addresses []string) (files []accountFile, _ error) {
	if l.Dir == "" {
		return nil, errNoHome
	}
	if len(addresses) == 0 {
		return accountFiles(l.Dir)
	}
	gateways, err := gatewayURLs(strings.Join(addresses, "|"))
	if err != nil {
		return nil, err
	}
	for _, gateway := range gateways {
		file, err := findAccount(l.Dir, gateway)
		if err != nil {
			return nil, err
		}
		if file != "" && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return files, nil
}

func (l *Login) remove(ctx context.Context, file accountFile) error {
	a, err := file.read()
	if err := os.Remove(string(file)); err != nil {
		return err
	}
	if err == nil {
		fmt.Fprintf(l.Out, "Signed out of %s.\n", strings.Join(a.urls(), ", "))
		l.restore(ctx, a)
		err = a.revoke(ctx)
	}
	if err != nil {
		fmt.Fprintf(l.Prompts, "The credentials are deleted, but were not revoked: %v\n", err)
	}
	return nil
}

func (a *account) revoke(ctx context.Context) error {
	if a.RefreshToken == "" {
		return nil
	}
	provider, err := a.provider(ctx)
	if err != nil {
		return err
	}
	return provider.Revoke(ctx, a.RefreshToken)
}
