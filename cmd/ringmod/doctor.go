package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/doctor"
	"github.com/ringmod/ringmod/internal/config/settings"
)

var errBuild = errors.New("a build would fail on this machine: see the lines that begin with FAIL")

func doctorCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "doctor [MODULE[@VERSION]]",
		Short: "Tell a developer why the go command gets no modules here, and what to paste",
		Long: "doctor looks at the settings of the go command in PATH, at netrc and at the clock, and asks the\n" +
			"gateways in GOPROXY: whether they can be reached, are a ringmod, are trusted and know the token. With a\n" +
			"module it tells whether that can be had. Below what is wrong stands a command that mends it.\n\n" +
			"It asks no other host and changes nothing. The exit status is 1 when a build would fail.",
		Example: "  ringmod doctor\n  ringmod doctor golang.org/x/text@v0.31.0",
		Args:    arguments(0, 1, settings.Usagef("name one module, or none: ringmod doctor [MODULE[@VERSION]]")),
		RunE: func(cmd *cobra.Command, args []string) error {
			m, err := doctor.This(cmd.Context())
			if err != nil {
				return err
			}
			if doctor.Print(cmd.OutOrStdout(), doctor.Examine(cmd.Context(), m, append(args, "")[0])) {
				return errBuild
			}
			return nil
		},
	}
}
