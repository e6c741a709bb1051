module consumer {
    requires coracle.client;
}
