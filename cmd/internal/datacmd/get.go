package datacmd

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/model/hub"
)

// superGLUE is where the hub has the data set that --data takes for all embedded tasks.
const superGLUE = "aps/super_glue"

func getCommand() *cli.Command {
	var out string
	var subsets []string
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt data get", "superglue|NAME[@REVISION] --out DIR",
		"Brings the Parquet files of a data set on the Hugging Face hub into a directory for --data: SuperGLUE, or "+
			"any other by its name. Files that are there do not come again, and a transfer that breaks off goes on "+
			"where it was. The environment's HF_ENDPOINT, HF_TOKEN and HTTPS_PROXY count.")
	cmd.Short = "Download a dataset from the Hugging Face Hub"
	cmd.Examples = []cli.Example{
		{Command: "dpt data get superglue --out ./superglue"},
		{Command: "dpt data get stanfordnlp/sst2 --out ./sst2"},
	}
	cmd.MaxArgs = 1
	g := cmd.Group("Data")
	g.String(&out, "out", "`DIR` to write", cli.NotEmpty).Required()
	g.Strings(&subsets, "subset", "subsets of the data set, such as tasks of superglue, `NAME,...`",
		cli.NotEmpty).DefaultText("all")
	log.Bind(cmd.Group("Logging"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if len(cmd.Args()) == 0 {
			return cmd.Usagef("no data set given, want superglue or a name such as stanfordnlp/sst2")
		}
		name := cmd.Args()[0]
		if name == "superglue" {
			name = superGLUE
		}
		if _, err := hub.Parse(hub.Datasets, name); err != nil {
			return cmd.Usagef("%s", err)
		}
		if err := models.GetData(ctx, name, out, subsets, log.Logger(std.Err), std.Err); err != nil {
			return err
		}
		_, err := fmt.Fprintln(std.Out, out)
		return err
	}
	return cmd
}
