# packaging/build defines the macros that begin with hutong_, and has prepared all files.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: hutong
Version: %{hutong_version}
Release: %{hutong_revision}
Summary: %{hutong_summary}
License: Apache-2.0
Packager: %{hutong_packager}
Requires(post): systemd
Requires(preun): systemd
Recommends: ca-certificates

%description
%{hutong_description}

%install
cp -a "%{hutong_root}/." "%{buildroot}"

%post
systemd-sysusers hutong.conf
if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi
if [ "$1" -eq 1 ]; then
    systemctl --no-reload preset hutong.service || :
    echo "To start Hutong, now and at each boot: systemctl enable --now hutong"
elif [ -d /run/systemd/system ]; then
    systemctl try-restart hutong.service ||
        echo "Hutong is installed but did not start: 'journalctl -u hutong' says why." >&2
fi

%preun
if [ "$1" -eq 0 ]; then
    systemctl --no-reload disable hutong.service hutong-mirror.service || :
    if [ -d /run/systemd/system ]; then systemctl stop hutong.service hutong-mirror.service || :; fi
fi

%postun
if [ "$1" -eq 0 ]; then
    if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi
    if [ -d /var/lib/hutong ]; then
        echo "Hutong's records are kept. To delete them: rm -r /var/lib/hutong"
    fi
fi

%files
%defattr(-,root,root,-)
%dir /etc/hutong
%config(noreplace) /etc/hutong/hutong.toml
/usr/bin/hutong
/usr/lib/systemd/system/hutong.service
/usr/lib/systemd/system/hutong-mirror.service
/usr/lib/sysusers.d/hutong.conf
/usr/share/bash-completion/completions/hutong
/usr/share/fish/vendor_completions.d/hutong.fish
/usr/share/hutong
/usr/share/zsh/site-functions/_hutong
%doc /usr/share/man/man1/hutong*
%license /usr/share/licenses/hutong
