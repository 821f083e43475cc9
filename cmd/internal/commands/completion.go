package commands

import (
	"context"

	"github.com/dptune/dpt/cmd/internal/cli"
)

func completionCommand() *cli.Command {
	var only string
	cmd := cli.NewCommand("dpt completion", "bash|zsh|fish [flags]",
		"Print a shell script that completes the commands, flags and flag values of dpt, dpt-coord and dpt-worker.")
	cmd.Short = "Generate a shell completion script"
	cmd.MaxArgs = 1
	cmd.Group("Output").Choice(&only, "program", "generate the script for one program only",
		"dpt", "dpt-coord", "dpt-worker").DefaultText("all three")
	cmd.Examples = []cli.Example{
		{Text: "Enable completion in bash, which needs bash-completion:", Command: "source <(dpt completion bash)"},
		{Text: "Enable completion in fish:", Command: "dpt completion fish | source"},
	}

	cmd.Run = func(_ context.Context, std cli.IO) (err error) {
		for _, program := range programs() {
			if only != "" && only != program.Name {
				continue
			}

			switch cmd.Arg(0) {
			case "bash":
				err = program.Cobra().GenBashCompletionV2(std.Out, true)
			case "zsh":
				err = program.Cobra().GenZshCompletion(std.Out)
			case "fish":
				err = program.Cobra().GenFishCompletion(std.Out, true)
			default:
				err = cmd.Usagef("got shell %q, want one of bash, zsh, fish", cmd.Arg(0))
			}

			if err != nil {
				return err
			}
		}
		return nil
	}

	return cmd
}
