package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"
)

const (
	kthreadd  = 2                     // the parent of all kernel threads
	clockTick = 10 * time.Millisecond // the unit of /proc/PID/stat
	// quietTime is longer than the interval at which the servers commit their databases.
	quietTime = 110 * time.Millisecond
)

var (
	pids    = flag.String("pid", "", "the members' processes, separated by commas, whose CPU time is measured")
	settles = flag.Bool("settle", false, "read the CPU time only when the members have finished their background work")
)

// cpuTime returns the time that the members and their helper processes have run.
func cpuTime() (total time.Duration) {
	for _, pid := range strings.Fields(strings.ReplaceAll(*pids, ",", " ")) {
		total += must(treeTime(must(strconv.Atoi(pid))))
	}
	return total
}

// ownTime returns the time of a process and its threads.
func ownTime(pid int) (time.Duration, error) {
	var now syscall.Timespec
	clock := ^pid<<3 | 2 // as Linux's clock_getcpuclockid; it counts nanoseconds, not ticks
	if _, _, err := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&now)), 0); err != 0 {
		return 0, err
	}
	return time.Duration(now.Nano()), nil
}

// kernelWorkers returns the time of each worker and journal thread of the kernel. See TurnTime in servers.py.
func kernelWorkers() map[int]time.Duration {
	found := map[int]time.Duration{}
	for _, pid := range children(kthreadd) {
		name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)) // empty if the thread has ended
		kind, _, _ := strings.Cut(string(name), "/")
		if used, err := ownTime(pid); err == nil && (kind == "kworker" || kind == "jbd2") {
			found[pid] = used
		}
	}
	return found
}

// treeTime adds up the time of a process, of the children that it has waited for, and of its other descendants.
func treeTime(pid int) (time.Duration, error) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	total, err := ownTime(pid)
	if err != nil {
		return 0, err
	}
	for _, ticks := range strings.Fields(string(stat[strings.LastIndex(string(stat), ")")+1:]))[13:15] {
		total += time.Duration(must(strconv.Atoi(ticks))) * clockTick // cutime and cstime
	}
	for _, child := range children(pid) {
		used, err := treeTime(child)
		if err != nil {
			return treeTime(pid) // the child has just ended, so its time has moved to the parent
		}
		total += used
	}
	return total, nil
}

// children searches all processes, because not every kernel has /proc/PID/task/TID/children.
func children(parent int) (found []int) {
	for _, file := range must(filepath.Glob("/proc/[0-9]*/stat")) {
		stat, _ := os.ReadFile(file) // empty if the process has ended
		fields := strings.Fields(string(stat[strings.LastIndex(string(stat), ")")+1:]))
		if len(fields) > 1 && fields[1] == strconv.Itoa(parent) {
			found = append(found, must(strconv.Atoi(filepath.Base(filepath.Dir(file)))))
		}
	}
	return found
}

// settledCPUTime returns the CPU time, with --settle after the members have become idle.
func settledCPUTime() time.Duration {
	now := cpuTime()
	for isBusy := *settles; isBusy; {
		time.Sleep(quietTime)
		before := now
		now = cpuTime()
		isBusy = now-before > quietTime/5
	}
	return now
}
