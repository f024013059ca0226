package main

import (
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const helpWidth = 100

// flagGroup is a section of a command's help.
type flagGroup struct{ title, names string }

// Flags that are in no group come first.
var (
	serverFlagGroups = []flagGroup{
		{"", "upstream private http-addr data-dir disk-limit join cluster-key-file config"},
		{"Private Module", "credentials private-upstream git-config vanity-host hook-secret-file"},
		{"Client Access", "auth-file own-settings tls-cert tls-key public-url trusted-proxies web-ui"},
		{"Supply Chain", "sumdb vulndb rules"},
		{"Storage", "cache-dir disk-cache disk-cache-ephemeral archive archive-read-only archive-encryption archive-kms-key-id zip-memory"},
		{"Upstream", "upstream-auth offline readahead host-rate host-requests host-limits contact"},
		{"Cluster", "node-id cluster replicas weight durability grpc-addr gossip-addr advertise-addr view-from"},
		{"Region", "region zone fetch copy copy-rate"},
		{"Peer Certificate", "peer-cert peer-key peer-ca gossip-key-file insecure"},
		{"Monitoring", "admin-addr log-level log-format"},
	}
	clientFlagGroups = []flagGroup{{}, {"Connection", "addr cluster-key-file profile timeout peer-cert peer-key peer-ca"}}
)

// useGroupedFlags makes the help of root and its commands list their flags by purpose.
func useGroupedFlags(root *cobra.Command) {
	standard := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		var text strings.Builder
		out := cmd.OutOrStderr()
		cmd.SetOut(&text)
		defer cmd.SetOut(out)
		if err := standard(cmd); err != nil {
			return err
		}
		_, err := io.WriteString(out, strings.Replace(text.String(), cmd.LocalFlags().FlagUsages(), flagSections(cmd), 1))
		return err
	})
}

// flagSections returns the part of cmd's help that follows the line "Flags:".
func flagSections(cmd *cobra.Command) string {
	flags := cmd.Flags()
	groups := []flagGroup{{}}
	if flags.Lookup("log-level") != nil {
		groups = serverFlagGroups
	} else if flags.Lookup("peer-cert") != nil {
		groups = clientFlagGroups
	}
	var text strings.Builder
	for i, group := range groups {
		names := strings.Fields(group.names)
		if i == 0 {
			names = slices.Concat(ungrouped(flags, groups), names, []string{"help"})
		}
		section := pflag.NewFlagSet("", pflag.ContinueOnError)
		section.SortFlags = false
		for _, name := range names {
			if f := flags.Lookup(name); f != nil {
				section.AddFlag(f)
			}
		}
		if i > 0 && section.HasAvailableFlags() {
			text.WriteString("\n" + group.title + " Flags:\n")
		}
		text.WriteString(section.FlagUsagesWrapped(helpWidth))
	}
	return text.String()
}

func ungrouped(flags *pflag.FlagSet, groups []flagGroup) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" && !slices.ContainsFunc(groups, func(g flagGroup) bool { return slices.Contains(strings.Fields(g.names), f.Name) }) {
			names = append(names, f.Name)
		}
	})
	return names
}
