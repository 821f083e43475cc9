# These functions let a script use the tools that ./build unpacked, without changing the host. The
# script sets work to the directory of that build.

export PATH="$work/images/bin:$work/conda/bin:$PATH:/usr/sbin:/sbin"

# image is the name and the tag that the manifests use.
image=$(grep -om 1 'dpt:[0-9].*' "$(dirname "${BASH_SOURCE[0]}")/../../base/worker.yaml")

# sandbox is a command prefix that creates new namespaces. Their processes end with the command.
sandbox=(unshare --mount --net --pid --uts --ipc --fork --kill-child --mount-proc)

# enter_sandbox ARGUMENT... restarts the script in new namespaces, unless it already is their init.
enter_sandbox() { (($$ == 1)) || exec "${sandbox[@]}" "$0" "$@"; }

# mount_tools DIR adds the unpacked packages to the file system, and redirects writes to DIR.
mount_tools() {
  local dir
  for dir in usr etc var; do
    mkdir -p "$1/$dir" "$1/$dir.work"
    mount -t overlay -o "lowerdir=$work/root/$dir:/$dir,upperdir=$1/$dir,workdir=$1/$dir.work" overlay "/$dir"
  done
  mount -t tmpfs tmpfs /run
  mount -t tmpfs tmpfs /dev/shm
  ip link set lo up

  rm -f /etc/hosts /etc/resolv.conf
  echo '127.0.0.1 localhost' >/etc/hosts
  touch /etc/resolv.conf
}

# configure_containers makes Buildah and Podman keep their images in the build's directory.
configure_containers() {
  mkdir -p /etc/containers
  cat >/etc/containers/storage.conf <<END
[storage]
driver = "vfs"
graphroot = "$work/images/storage"
runroot = "/run/storage"
END
  # Podman must not raise limits, which the host may forbid.
  cat >/etc/containers/containers.conf <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
END
}

# remove_cgroup NAME removes a top-level cgroup and its descendants once their processes have exited.
remove_cgroup() {
  local tree
  for tree in /sys/fs/cgroup/"$1" /sys/fs/cgroup/*/"$1"; do
    for _ in $(seq 100); do
      [ -e "$tree" ] || break
      find "$tree" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.2
    done
  done
}

# cgroup is the prefix of the cgroups of this directory's containers.
cgroup=dpt-test-$(cksum <<<"$work" | cut -d ' ' -f 1)
