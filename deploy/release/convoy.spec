# Packages programs that are already built and stripped; deploy/release/rpm defines the convoy_
# macros. The file uses no distribution's macros, so that Debian's rpmbuild can build it.

# The symbols are already apart, so nothing is left to strip.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: convoy
Version: %{convoy_version}
Release: 1
Summary: Mail transfer agent for millions of messages a day
License: Apache-2.0 OR MIT
# rpmbuild adds the shared libraries, with the symbol versions that the programs use.
Requires: ca-certificates, tzdata
Requires(pre): /usr/sbin/groupadd, /usr/sbin/useradd
Provides: user(convoy), group(convoy)

%description
Convoy reads PowerMTA configuration files and writes accounting files in
PowerMTA's format. It runs on one machine or as a cluster with automatic
failover.

Write a configuration with "mtad init", then start the service with:
systemctl enable --now mtad

%package debuginfo
Summary: Debug symbols for convoy
AutoReqProv: no

%description debuginfo
Function names and line numbers of mtad and mtactl, for debuggers, profilers
and backtraces. A node runs without them.

%install
cd "%{buildroot}"
cp -R "%{convoy_stage}/prefix" usr
gzip -9n usr/share/man/man?/*
install -D -m 644 -t usr/lib/systemd/system "%{convoy_deploy}"/systemd/*.service
install -D -m 644 -t etc/convoy "%{convoy_deploy}/systemd/config"
install -D -m 644 -t etc/fail2ban/filter.d "%{convoy_deploy}/fail2ban/convoy.conf"
mkdir -p var/lib/convoy var/log/convoy
cp -R "%{convoy_stage}/debug" usr/lib/debug

%pre
getent group convoy > /dev/null || groupadd --system convoy
getent passwd convoy > /dev/null || useradd --system --gid convoy --home-dir /var/lib/convoy \
    --no-create-home --shell /sbin/nologin --comment Convoy convoy

# The service is not enabled or started: a node that has run once cannot join a cluster.
%post
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
fi

%preun
if [ "$1" -eq 0 ] && command -v systemctl > /dev/null; then
    [ ! -d /run/systemd/system ] || systemctl stop mtad.service mtad-addresses.service || :
    systemctl --no-reload disable mtad.service mtad-addresses.service || :
fi

# An upgrade restarts the services that are running.
%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    [ "$1" -eq 0 ] || systemctl try-restart mtad.service mtad-addresses.service || :
fi

%files
/usr/bin/mtad
/usr/bin/mtactl
/usr/lib/systemd/system/mtad.service
/usr/lib/systemd/system/mtad-addresses.service
/usr/share/convoy
/usr/share/bash-completion/completions/mtactl
/usr/share/fish/vendor_completions.d/mtactl.fish
/usr/share/zsh/site-functions/_mtactl
%doc /usr/share/man/man?/*
%dir /usr/share/doc/convoy
%license /usr/share/doc/convoy/copyright
%license /usr/share/doc/convoy/rust-library.html
%doc /usr/share/doc/convoy/*.md
%doc /usr/share/doc/convoy/deploy
%doc /usr/share/doc/convoy/docs
# A configuration can contain passwords.
%dir %attr(750, root, convoy) /etc/convoy
%config(noreplace) %attr(640, root, convoy) /etc/convoy/config
%config(noreplace) /etc/fail2ban/filter.d/convoy.conf
%dir %attr(750, convoy, convoy) /var/lib/convoy
%dir %attr(750, convoy, convoy) /var/log/convoy

%files debuginfo
/usr/lib/debug/.build-id
