# shellcheck shell=bash disable=SC2154 # run.sh sets `work` and the ports, and packages.sh sets `programs`.
# Sourced by run.sh: builds a Debian guest with systemd, containerd and the kubelet, and boots it under QEMU's software emulation.
#
# The guest has the address 10.0.2.15. It reaches nothing but 10.0.2.100, which stands for the test's kube-apiserver.

suite=bookworm
guest_packages=systemd,systemd-sysv,udev,dbus,kmod,containerd,runc,containernetworking-plugins,iptables,iproute2,conntrack
guest_packages+=,linux-image-cloud-amd64,busybox-static,openssh-server,sudo
guest_cache=$programs/guest-$(cat "${BASH_SOURCE[0]}" <(kube-apiserver --version) | sha256sum | cut -c1-12)

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

# put PATH: writes standard input to a file of the guest that is being built.
put() { as_root install -D -m 0644 /dev/stdin "$tree$1"; }

configure_guest() {
    put /etc/hosts <<<'127.0.0.1 localhost guest'
    put /etc/hostname <<<guest
    put /etc/modules-load.d/pods.conf <<<$'overlay\nbr_netfilter'
    put /etc/sysctl.d/pods.conf <<<$'net.ipv4.ip_forward=1\nnet.ipv6.conf.all.forwarding=1'
    put /root/.ssh/authorized_keys <"$guest_cache/key.pub"
    put /etc/systemd/network/eth0.network <<'END'
[Match]
Name=eth0
[Network]
Address=10.0.2.15/24
Address=fd00:1::15/64
Gateway=10.0.2.2
END
    put /etc/containerd/config.toml <<'END'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/busybox:test"
cni.bin_dir = "/usr/lib/cni"
containerd.runtimes.runc = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = true}}
END
    put /etc/cni/net.d/pods.conflist <<'END'
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "ipMasq": true,
  "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.0.0/24"}], [{"subnet": "fd00:244::/64"}]]}}]}
END
    as_root chroot "$tree" systemctl enable --quiet systemd-networkd
    as_root chroot "$tree" systemctl mask --quiet systemd-networkd-wait-online apt-daily.timer apt-daily-upgrade.timer
}

# The image of the test's workloads, and of every pod's sandbox.
busybox_image() {
    local root=$work/busybox layout=$work/busybox-image applet
    install -D "$tree/bin/busybox" "$root/bin/busybox"
    for applet in $("$root/bin/busybox" --list); do [ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"; done
    install -d -m 1777 "$root/tmp"
    tar --owner=0 --group=0 -C "$root" -cf "$work/layer.tar" .
    umoci init --layout "$layout"
    umoci new --image "$layout:test"
    umoci raw add-layer --image "$layout:test" "$work/layer.tar"
    umoci config --image "$layout:test" --config.env PATH=/bin --config.cmd sleep --config.cmd 2147483647
    tar -C "$layout" -c blobs index.json oci-layout | put /root/busybox.tar
}

build_guest() {
    local tree=$work/tree kubernetes
    [ ! -e "$guest_cache/disk" ] || return 0
    kubernetes=$(dirname "$(realpath "$(command -v kube-apiserver)")")
    mkdir -p "$guest_cache"
    [ -e "$guest_cache/key" ] || ssh-keygen -q -t ed25519 -N '' -f "$guest_cache/key"
    as_root mmdebstrap --quiet --variant=apt --include="$guest_packages" "$suite" "$tree"
    PATH=$kubernetes:$PATH type -P kubelet kube-proxy | while read -r program; do as_root install "$program" "$tree/usr/local/bin"; done
    configure_guest
    busybox_image
    as_root cat "$tree"/boot/vmlinuz-* >"$guest_cache/kernel"
    as_root cat "$tree"/boot/initrd.img-* >"$guest_cache/initrd"
    truncate -s 8G "$guest_cache/disk.new"
    as_root /sbin/mke2fs -q -t ext4 -d "$tree" "$guest_cache/disk.new"
    as_root rm -rf "$tree"
    mv "$guest_cache/disk.new" "$guest_cache/disk"
}

# Sets `qemu` to its command. A missing one is unpacked and not installed, because Debian's package conflicts with a backported qemu-utils.
find_qemu() {
    local root=$programs/qemu-$suite
    qemu=(qemu-system-x86_64)
    ! command -v "${qemu[0]}" >/dev/null || return 0
    if ! [ -d "$root" ]; then
        as_root rm -rf "$root.new"
        as_root mmdebstrap --quiet --variant=extract --include=qemu-system-x86 "$suite" "$root.new"
        mv "$root.new" "$root"
    fi
    qemu=(env "QEMU_MODULE_DIR=$root/usr/lib/x86_64-linux-gnu/qemu" "$root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2"
        --library-path "$root/lib/x86_64-linux-gnu:$root/usr/lib/x86_64-linux-gnu" "$root/usr/bin/qemu-system-x86_64"
        -L "$root/usr/share/qemu" -L "$root/usr/share/seabios")
}

# guest COMMAND…: runs a command in the guest.
guest() {
    ssh -F /dev/null -q -i "$guest_cache/key" -p "$ssh_port" -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o ConnectTimeout=10 \
        -o ControlMaster=auto -o ControlPath="$work/ssh" -o ControlPersist=60 root@127.0.0.1 "$@"
}

# boot_guest FOLDER: boots the guest, and unpacks the folder's files in /root. Nothing that it writes outlasts it.
boot_guest() {
    local network=user,id=net,restrict=on,ipv6=off
    network+=,hostfwd=tcp:127.0.0.1:$ssh_port-:22,hostfwd=tcp:127.0.0.1:$kubelet_port-:$kubelet_port,hostfwd=tcp:127.0.0.1:$hub_port-:30443
    network+=",guestfwd=tcp:10.0.2.100:$api_port-cmd:socat - TCP:127.0.0.1:$api_port"
    tar -C "$1" -cf "$work/files.tar" .
    find_qemu
    start qemu "${qemu[@]}" -nodefaults -display none -serial stdio -machine q35 -accel tcg,thread=multi -cpu max,la57=off -smp 2 -m 3G \
        -kernel "$guest_cache/kernel" -initrd "$guest_cache/initrd" -append 'root=/dev/vda rw console=ttyS0 net.ifnames=0 mitigations=off tsc=reliable' \
        -drive "file=$guest_cache/disk,format=raw,if=virtio,snapshot=on" -drive "file=$work/files.tar,format=raw,if=virtio,readonly=on" \
        -netdev "$network" -device virtio-net-pci,netdev=net,romfile= -device virtio-rng-pci
    eventually guest true
    guest tar -xf /dev/vdb -C /root --no-overwrite-dir
}

has_booted_since() { guest "! grep -q $1 /proc/sys/kernel/random/boot_id"; }

# Resets the guest without stopping any process first.
reboot_guest() {
    local boot
    boot=$(guest cat /proc/sys/kernel/random/boot_id)
    guest "sync; systemd-run --quiet --on-active=2 systemctl reboot --force --force"
    guest -O exit
    sleep 10
    eventually has_booted_since "$boot"
}
