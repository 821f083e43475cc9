package sysmem

import (
	"bytes"
	"os"
	"runtime/debug"
	"strconv"
)

// ResetPeak returns free memory to the OS and resets the peak RSS, if the kernel permits it.
func ResetPeak() {
	debug.FreeOSMemory()
	const resetPeakRSS = "5" // See proc_pid_clear_refs(5).
	_ = os.WriteFile("/proc/self/clear_refs", []byte(resetPeakRSS), 0)
}

// PeakResident returns the peak RSS since ResetPeak in bytes, or 0 if it is unknown.
func PeakResident() int64 {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0
	}

	for line := range bytes.Lines(status) {
		if rest, ok := bytes.CutPrefix(line, []byte("VmHWM:")); ok {
			digits := bytes.TrimSuffix(bytes.TrimSpace(rest), []byte(" kB"))
			kib, err := strconv.ParseInt(string(digits), 10, 64)
			if err != nil {
				return 0
			}
			return kib << 10
		}
	}

	return 0
}
