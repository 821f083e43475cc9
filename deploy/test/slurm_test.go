package test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// slurmStubs stand in for Slurm's programs and for ours. srun runs each line of $TASKS with the variables
// in it. dpt-coord waits for that, and then exits as if it had been killed.
var slurmStubs = map[string]string{
	"srun": `
while [[ $1 == --* ]]; do
  [ "$1" != --export=ALL ] || exported=1
  shift
done
[ -z "$SLURM_CPU_BIND$SLURM_CPU_BIND_LIST" ] || exported= # The inherited CPUs are outside the allocation.
[ -z "$exported" ] || while read -r variables; do env -u CUDA_VISIBLE_DEVICES $variables "$@"; done <<<"$TASKS"
touch ended`,
	"scontrol":  `echo "scontrol $*"`,
	"dpt":       `echo token`,
	"dpt-coord": `echo "dpt-coord $*"; until [ -e ended ]; do sleep 0.01; done; exit 137`,
	"dpt-worker": `
IFS=, read -ra visible <<<"$CUDA_VISIBLE_DEVICES"
device=cpu$SLURM_PROCID
[[ $1 != --gpu=* ]] || device=gpu${visible[${1#--gpu=}]}
echo "on $SLURMD_NODENAME/$device: dpt-worker $*"`,
}

// slurmJob is what record-slurm has seen of one job on a real Slurm.
type slurmJob struct {
	name      string   // the version and sbatch's options
	variables []string // of the script
	tasks     []string // Each has the variables of one task, separated by spaces.
}

func recordedJobs(t *testing.T) (jobs []slurmJob) {
	files, err := filepath.Glob("testdata/slurm-*.txt")
	require.NoError(t, err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for line := range strings.SplitSeq(string(text), "\n") {
			switch kind, rest, _ := strings.Cut(line, " "); kind {
			case "sbatch":
				jobs = append(jobs, slurmJob{name: filepath.Base(file) + " " + rest})
			case "job":
				jobs[len(jobs)-1].variables = strings.Fields(rest)
			case "task":
				jobs[len(jobs)-1].tasks = append(jobs[len(jobs)-1].tasks, rest)
			}
		}
	}
	require.NotEmpty(t, jobs)
	return jobs
}

// run returns what the stubs print when the script runs in the job's environment.
func (job slurmJob) run(t *testing.T) string {
	dir := t.TempDir()
	for name, body := range slurmStubs {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/bash\n"+body), 0o700))
	}
	path, err := filepath.Abs("../slurm/train.sbatch")
	require.NoError(t, err)

	script := exec.Command("bash", path)
	script.Dir = dir
	script.Env = append(job.variables, "PATH="+dir+":"+os.Getenv("PATH"), "TASKS="+strings.Join(job.tasks, "\n"))
	output, _ := script.CombinedOutput()
	require.Equal(t, 137, script.ProcessState.ExitCode(), "%s", output)
	return string(output)
}

// devices returns the GPUs that the tasks see or, if the job has none, the CPUs of each task.
func (job slurmJob) devices() (devices []string) {
	hasGPUs := valueIn(strings.Join(job.variables, " "), "CUDA_VISIBLE_DEVICES") != ""
	for _, task := range job.tasks {
		node := valueIn(task, "SLURMD_NODENAME")
		if !hasGPUs {
			devices = append(devices, node+"/cpu"+valueIn(task, "SLURM_PROCID"))
			continue
		}
		for gpu := range strings.SplitSeq(valueIn(task, "CUDA_VISIBLE_DEVICES"), ",") {
			devices = append(devices, node+"/gpu"+gpu)
		}
	}
	slices.Sort(devices)
	return slices.Compact(devices)
}

func valueIn(variables, name string) string {
	return strings.Join(matches(`\b`+name+`=(\S*)`, variables), "")
}

// matches returns the first group of each match.
func matches(pattern, text string) (groups []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

func TestSlurmGivesEachDeviceOneWorker(t *testing.T) {
	for _, job := range recordedJobs(t) {
		t.Run(job.name, func(t *testing.T) {
			output := job.run(t)
			require.NotEmpty(t, job.devices())
			assert.ElementsMatch(t, job.devices(), matches(`on (\S+):`, output))
			assert.Equal(t, []string{strconv.Itoa(len(job.devices()))}, matches(`--nodes (\d+)`, output))
		})
	}
}

func TestSlurmJobFromAnInteractiveStep(t *testing.T) {
	job := slurmJob{
		variables: []string{
			"SLURM_JOB_ID=1", "SLURM_JOB_NAME=dpt", "SLURM_JOB_NUM_NODES=1",
			"SLURM_CPU_BIND=quiet,mask_cpu:0x1", "SLURM_CPU_BIND_LIST=0x1",
		},
		tasks: []string{"SLURM_PROCID=0"},
	}
	assert.Len(t, matches(`on (\S+):`, job.run(t)), 1)
}

func TestSlurmWorkersGetItsAddress(t *testing.T) {
	for address, want := range map[string][]string{
		"192.0.2.1": {"192.0.2.1"}, "2001:db8::1": {"[2001:db8::1]"}, "127.0.1.1": {},
	} {
		job := slurmJob{
			variables: []string{"SLURM_JOB_ID=1", "SLURM_JOB_NAME=dpt", "SLURM_JOB_NUM_NODES=1"},
			tasks:     []string{"SLURM_PROCID=0 SLURM_LAUNCH_NODE_IPADDR=" + address},
		}
		hosts := matches(`--coord (\S+):20001`, job.run(t))
		require.NotEmpty(t, hosts)
		assert.Equal(t, want, hosts[1:], "the first is the host name")
	}
}

// Before driver 570, a process can use only the first MIG instance that it sees.
func TestSlurmWorkersUseTheirFirstGPU(t *testing.T) {
	job := slurmJob{
		variables: []string{"SLURM_JOB_ID=1", "SLURM_JOB_NAME=dpt", "SLURM_JOB_NUM_NODES=1", "SLURM_GPUS_ON_NODE=2"},
		tasks:     []string{"SLURM_PROCID=0 SLURM_LOCALID=0 SLURM_GTIDS=0 CUDA_VISIBLE_DEVICES=MIG-a,MIG-b"},
	}
	assert.ElementsMatch(t, []string{"MIG-a", "MIG-b"}, matches(`/gpu(\S+): dpt-worker --gpu=0`, job.run(t)))
}

func TestSlurmRequeuesOnlyItsOwnJob(t *testing.T) {
	for _, job := range recordedJobs(t) {
		id := valueIn(strings.Join(job.variables, " "), "SLURM_JOB_ID")
		switch {
		case strings.HasSuffix(job.name, "--array 7"): // The last element has the ID of the array.
			assert.Contains(t, job.run(t), "scontrol requeue "+id+"_7\n", job.name)
		case strings.HasSuffix(job.name, "txt --gres=gpu:2"):
			assert.Contains(t, job.run(t), "scontrol requeue "+id+"\n", job.name)
		}
	}
}

// --help ends each program once it has parsed its flags.
func TestProgramsAcceptTheFlagsOfTheSlurmScript(t *testing.T) {
	bin, err := programs()
	require.NoError(t, err)
	for _, job := range recordedJobs(t)[2:4] { // One has GPUs, and the other has none.
		commands := matches(`(dpt-(?:coord|worker) --.*)`, job.run(t))
		require.NotEmpty(t, commands)
		for _, command := range commands {
			args := strings.Fields(command + " --help")
			output, err := exec.Command(filepath.Join(bin, args[0]), args[1:]...).CombinedOutput()
			assert.NoError(t, err, "%s: %s", command, output)
		}
	}
}
